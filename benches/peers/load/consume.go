package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

// The number of records that the catch-up cell reads in each pass.
const backlogRecords = 2_000_000

// consume runs a cell that measures consumers.
func consume(system System, plan Plan, spans Spans) (Result, error) {
	reader, canRead := system.(Reader)
	if !canRead {
		return Result{}, errors.New("the system has no consumer")
	}
	source := &feed{system: system, logs: plan.Logs, origin: time.Now(), writes: newWatch(1)}
	if plan.Cell == CatchUp {
		return catchUp(source, reader, spans)
	}
	if plan.Cell == EndToEnd {
		source.interval = time.Second / time.Duration(plan.Rate)
	}
	return follow(source, reader, spans)
}

// feed writes records to the logs in turn. Each record starts with its send time, relative to origin.
type feed struct {
	system System
	logs   int
	origin time.Time
	// The time between records, or zero for full speed. With an interval, a record carries its scheduled time, so a
	// stall counts against every record that it delays.
	interval time.Duration
	writes   *Watch
}

// writeWhile returns once all records are acknowledged.
func (f *feed) writeWhile(more func(sent int) bool) error {
	timer, err := newPreciseTimer()
	if err != nil {
		return err
	}
	defer timer.Close()
	values, room := payloads(0), make(chan struct{}, outstandingMax)
	var pending sync.WaitGroup
	done := func(err error) {
		f.writes.note(0, f.origin, err)
		<-room
		pending.Done()
	}
	for sent := 0; more(sent); sent++ {
		room <- struct{}{}
		due := time.Since(f.origin)
		if f.interval > 0 {
			due = time.Duration(sent) * f.interval
			if err := timer.sleepUntil(f.origin.Add(due)); err != nil {
				return err
			}
		}
		record := bytes.Clone(values[sent%variety])
		binary.BigEndian.PutUint64(record, uint64(due))
		pending.Add(1)
		f.system.Submit(sent%f.logs, record, done)
	}
	for log := range f.logs {
		f.system.Flush(log)
	}
	pending.Wait()
	if failure := f.writes.firstFailure.Load(); failure != nil {
		return fmt.Errorf("%d writes failed: %s", f.writes.failed.Load(), *failure)
	}
	return nil
}

// follow measures consumers that read records as they are written.
func follow(source *feed, reader Reader, spans Spans) (Result, error) {
	watch := newWatch(source.logs)
	ctx, cancel := context.WithCancelCause(context.Background())
	defer cancel(nil)
	var reading sync.WaitGroup
	reading.Go(func() {
		cancel(reader.Read(ctx, func(log int, record []byte) {
			sent := source.origin.Add(time.Duration(binary.BigEndian.Uint64(record)))
			if source.interval > 0 {
				watch.latencyMicros.Add(time.Since(sent).Microseconds())
			}
			watch.note(log, sent, nil)
		}))
	})
	var stop atomic.Bool
	written := make(chan error)
	go func() { written <- source.writeWhile(func(int) bool { return !stop.Load() }) }()
	result := watch.spans(spans)
	stop.Store(true)
	if err := <-written; err != nil {
		return result, err
	}
	result.Stored = source.writes.acknowledged.Load()
	if err := awaitDelivery(ctx, watch, result.Stored); err != nil {
		return result, err
	}
	cancel(nil)
	reading.Wait()
	return watch.finish(result), nil
}

// awaitDelivery waits until the consumers have received exactly the given number of records.
func awaitDelivery(ctx context.Context, received *Watch, records int64) error {
	draining, stopDraining := context.WithTimeout(ctx, adminPatience)
	defer stopDraining()
	return until(draining, func() error {
		if read := received.acknowledged.Load(); read != records {
			return errors.Join(fmt.Errorf("the consumers received %d of %d records", read, records), context.Cause(ctx))
		}
		return nil
	})
}

// catchUp writes a backlog, and measures one new consumer after another reading all of it.
func catchUp(source *feed, reader Reader, spans Spans) (Result, error) {
	if err := source.writeWhile(func(sent int) bool { return sent < backlogRecords }); err != nil {
		return Result{}, err
	}
	watch := newWatch(0)
	var stop atomic.Bool
	ended := make(chan error)
	go func() {
		var err error
		for err == nil && !stop.Load() {
			err = readBacklog(reader, &watch.acknowledged)
		}
		ended <- err
	}()
	result := watch.spans(spans)
	stop.Store(true)
	result.Acknowledged, result.Stored = backlogRecords, backlogRecords
	return result, <-ended
}

// readBacklog makes one pass, and adds each record to total.
func readBacklog(reader Reader, total *atomic.Int64) error {
	ctx, cancel := context.WithTimeout(context.Background(), adminPatience)
	defer cancel()
	before := total.Load()
	err := reader.Read(ctx, func(int, []byte) {
		if total.Add(1)-before == backlogRecords {
			cancel()
		}
	})
	if read := total.Load() - before; read != backlogRecords {
		return fmt.Errorf("the consumer received %d of %d records: %w", read, backlogRecords, err)
	}
	return nil
}
