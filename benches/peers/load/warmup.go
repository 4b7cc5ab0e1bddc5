package main

import (
	"bufio"
	"os"
	"time"
)

const progressInterval = 500 * time.Millisecond

// progress describes one interval of the warm-up.
type progress struct {
	Event         string  `json:"event"`
	Seconds       float64 `json:"seconds"`
	Records       int64   `json:"records"`
	LatencyMicros int64   `json:"latency_sum_us"`
}

// warmUp reports progress for as long as the runner replies "continue".
func (w *Watch) warmUp() {
	replies := bufio.NewScanner(os.Stdin)
	for {
		began, records, micros := time.Now(), w.acknowledged.Load(), w.latencyMicros.Load()
		time.Sleep(progressInterval)
		say(progress{
			"progress", time.Since(began).Seconds(), w.acknowledged.Load() - records, w.latencyMicros.Load() - micros,
		})
		if !replies.Scan() || replies.Text() != "continue" {
			return
		}
	}
}
