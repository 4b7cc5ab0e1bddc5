package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"sync/atomic"
	"time"
)

const restartDelay = 500 * time.Millisecond

// copier keeps the program under test running.
type copier struct {
	// exits counts how often the program ended without being killed.
	exits  atomic.Int64
	kills  chan struct{}
	done   chan struct{}
	cancel context.CancelFunc
}

func supervise(ctx context.Context, program []string) *copier {
	ctx, cancel := context.WithCancel(ctx)
	c := &copier{kills: make(chan struct{}), done: make(chan struct{}), cancel: cancel}
	go func() {
		defer close(c.done)
		for ctx.Err() == nil {
			c.runOnce(ctx, program)
			time.Sleep(restartDelay)
		}
	}()
	return c
}

func (c *copier) runOnce(ctx context.Context, program []string) {
	ctx, kill := context.WithCancel(ctx)
	defer kill()
	command := exec.CommandContext(ctx, program[0], program[1:]...)
	command.Stderr = os.Stderr
	exited := make(chan error)
	go func() { exited <- command.Run() }()
	select {
	case <-c.kills:
		kill()
		<-exited
	case err := <-exited:
		if ctx.Err() == nil {
			c.exits.Add(1)
			fmt.Printf("the copier exited: %v\n", err)
		}
	}
}

// kill sends SIGKILL to the program, which is then restarted.
func (c *copier) kill() {
	select {
	case c.kills <- struct{}{}:
	case <-c.done:
	}
}

// stop kills the program for good.
func (c *copier) stop() {
	c.cancel()
	<-c.done
}
