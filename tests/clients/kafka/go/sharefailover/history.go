package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"

	"kafka-clients/parts"
)

type record struct {
	partition int
	offset    int64
}

// event is a line of VerifiableShareConsumer's output.
type event struct {
	Name       string
	Success    bool
	Partitions []struct {
		Partition int
		Offsets   []int64
	}
}

// history collects the events of all consumers.
type history struct {
	mutex      sync.Mutex
	deliveries map[record]int
	// confirmed counts the successful acknowledgements of each partition.
	confirmed  [partitions]int
	violations []string
}

func newHistory() *history {
	return &history{deliveries: map[record]int{}}
}

// consume starts a consumer, and returns the function that kills it.
func (h *history) consume(jars string, addresses []string, mode string) (kill func()) {
	java := exec.Command("java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error",
		"-cp", jars+"/*", "org.apache.kafka.tools.VerifiableShareConsumer", "--bootstrap-server", strings.Join(addresses, ","),
		"--topic", topic, "--group-id", group, "--acknowledgement-mode", mode, "--offset-reset-strategy", "earliest")
	java.Stderr = os.Stderr
	output := json.NewDecoder(parts.Must(java.StdoutPipe()))
	parts.Check(java.Start())
	go h.read(output)
	return func() {
		_ = java.Process.Kill()
		_ = java.Wait()
	}
}

// read records the events of one consumer. A delivery is compared only with the acknowledgements of the same consumer,
// because the events of two processes have no reliable order.
func (h *history) read(output *json.Decoder) {
	acknowledged := map[record]bool{}
	for running := true; running; {
		var next event
		err := output.Decode(&next)
		h.mutex.Lock()
		if running = err == nil && next.Name != "shutdown_complete"; !running {
			h.violations = append(h.violations, fmt.Sprintf("a consumer stopped: %v", err))
		}
		for _, part := range next.Partitions {
			for _, offset := range part.Offsets {
				key := record{part.Partition, offset}
				switch {
				case next.Name == "offsets_acknowledged" && next.Success:
					acknowledged[key] = true
					h.confirmed[key.partition]++
				case next.Name == "records_consumed" && acknowledged[key]:
					h.violations = append(h.violations, fmt.Sprintf("%v was delivered after its acknowledgement", key))
				case next.Name == "records_consumed":
					h.deliveries[key]++
				}
			}
		}
		h.mutex.Unlock()
	}
}

// until waits for a condition on the history, and fails at the first violation.
func (h *history) until(ctx context.Context, what string, holds func() bool) {
	parts.Until(ctx, what, func() bool {
		h.mutex.Lock()
		defer h.mutex.Unlock()
		parts.Equal("violations", h.violations, []string(nil))
		return holds()
	})
}

// awaitProgress waits for further acknowledgements in every partition.
func (h *history) awaitProgress(ctx context.Context) {
	h.mutex.Lock()
	before := h.confirmed
	h.mutex.Unlock()
	for partition, count := range before {
		h.until(ctx, fmt.Sprintf("partition %d makes progress", partition), func() bool { return h.confirmed[partition] >= count+step })
	}
}

// check verifies that all records were delivered.
func (h *history) check(ctx context.Context, total int) {
	h.until(ctx, "every record was delivered", func() bool { return len(h.deliveries) == total })
	h.mutex.Lock()
	defer h.mutex.Unlock()
	repeated := 0
	for _, count := range h.deliveries {
		repeated += count - 1
	}
	fmt.Printf("share-failover: %d records, %d repeated deliveries\n", total, repeated)
}
