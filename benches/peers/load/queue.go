package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"
)

const (
	queueWorkers = 64
	// Workers keep their records while the backlog is refilled, so locks must outlast that.
	queueLock = 20 * time.Minute
	// The backlog before an interval of the warm-up and before the measurement, as a multiple of what the best rate so
	// far would process.
	warmUpMargin = 3
	windowMargin = 1.5
	// The records per second that size the first backlog.
	initialRate = 1000
	// The time between resuming the workers and measuring, in which they finish the records that they held.
	leadIn = 250 * time.Millisecond
	// A record starts with its number in this many hexadecimal digits.
	numberDigits = 8
)

// The number of records per receive in each queue cell.
var perReceive = map[Cell]int{QueueOne: 1, QueueTen: 10}

// QueueSystem is a system whose first log can serve as a work queue.
type QueueSystem interface {
	OpenQueue(ctx context.Context) (Queue, error)
}

// Queue is a work queue.
type Queue interface {
	// Work runs one worker until an error occurs or the context ends. It passes acknowledged records to done, which
	// may block.
	Work(ctx context.Context, perReceive int, done func(records ...[]byte)) error
	// Close returns the number of records that the system does not consider acknowledged. All workers have stopped.
	Close(ctx context.Context) (int64, error)
}

// backlog tracks which records are acknowledged. Holding its mutex pauses the workers.
type backlog struct {
	mutex          sync.Mutex
	system         System
	watch          *Watch
	isAcknowledged []bool
	// The number of records that the workers can hold. With fewer left, a worker may be idle.
	heldMax int
}

func (b *backlog) remaining() int { return len(b.isAcknowledged) - int(b.watch.acknowledged.Load()) }

func (b *backlog) isDry() bool { return b.remaining() <= b.heldMax }

// acknowledge counts each record once. An unknown or repeated record is a failure.
func (b *backlog) acknowledge(records ...[]byte) {
	b.mutex.Lock()
	defer b.mutex.Unlock()
	for _, record := range records {
		number, isValid := recordNumber(record)
		if !isValid || number >= len(b.isAcknowledged) || b.isAcknowledged[number] {
			b.watch.note(0, time.Time{}, fmt.Errorf("record %q is unknown or was delivered twice", record))
			continue
		}
		b.isAcknowledged[number] = true
		b.watch.acknowledged.Add(1)
	}
}

func recordNumber(record []byte) (int, bool) {
	if len(record) != recordBytes {
		return 0, false
	}
	var number [numberDigits / 2]byte
	_, err := hex.Decode(number[:], record[:numberDigits])
	return int(binary.BigEndian.Uint32(number[:])), err == nil
}

// refill pauses the workers, and writes until this many records wait beyond those that the workers can hold.
func (b *backlog) refill(records float64) error {
	b.mutex.Lock()
	defer b.mutex.Unlock()
	values, room, writes := payloads(0), make(chan struct{}, outstandingMax), newWatch(0)
	var pending sync.WaitGroup
	done := func(err error) {
		writes.note(0, time.Time{}, err)
		<-room
		pending.Done()
	}
	for b.remaining() < int(records)+b.heldMax {
		number := len(b.isAcknowledged)
		b.isAcknowledged = append(b.isAcknowledged, false)
		record := bytes.Clone(values[number%variety])
		hex.Encode(record, binary.BigEndian.AppendUint32(nil, uint32(number)))
		room <- struct{}{}
		pending.Add(1)
		b.system.Submit(0, record, done)
	}
	b.system.Flush(0)
	pending.Wait()
	if failure := writes.firstFailure.Load(); failure != nil {
		return fmt.Errorf("%d writes failed: %s", writes.failed.Load(), *failure)
	}
	return nil
}

// warmUp refills the backlog between the intervals that it reports, and returns the best records per second.
func (b *backlog) warmUp(ctx context.Context) (float64, error) {
	replies, best := bufio.NewScanner(os.Stdin), float64(initialRate)
	for ctx.Err() == nil {
		if err := b.refill(best * progressInterval.Seconds() * warmUpMargin); err != nil {
			return 0, err
		}
		began, before := time.Now(), b.remaining()
		time.Sleep(progressInterval)
		seconds, records := time.Since(began).Seconds(), before-b.remaining()
		best = max(best, float64(records)/seconds)
		if b.isDry() {
			continue
		}
		say(progress{Event: "progress", Seconds: seconds, Records: int64(records)})
		if !replies.Scan() || replies.Text() != "continue" {
			break
		}
	}
	return best, context.Cause(ctx)
}

// measure runs the warm-up and the window, and then waits until every record is acknowledged.
func (b *backlog) measure(ctx context.Context, spans Spans) (Result, error) {
	rate, err := b.warmUp(ctx)
	if err != nil {
		return Result{}, err
	}
	if err := b.refill(rate * (leadIn + spans.window + spans.tail).Seconds() * windowMargin); err != nil {
		return Result{}, err
	}
	time.Sleep(leadIn)
	result := b.watch.measure(spans)
	result.RanDry = b.isDry()
	draining, cancel := context.WithTimeout(ctx, adminPatience+2*spans.window)
	defer cancel()
	err = until(draining, func() error {
		if left := b.remaining(); left > 0 {
			return fmt.Errorf("%d of %d records were not acknowledged", left, len(b.isAcknowledged))
		}
		return nil
	})
	return result, errors.Join(err, context.Cause(ctx))
}

// processQueue runs a cell in which workers process a backlog. Nothing is written during the measurement.
func processQueue(system System, perReceive int, spans Spans) (Result, error) {
	queues, hasQueues := system.(QueueSystem)
	if !hasQueues {
		return Result{}, errors.New("the system has no work queue")
	}
	opening, cancelOpening := context.WithTimeout(context.Background(), adminPatience)
	defer cancelOpening()
	queue, err := queues.OpenQueue(opening)
	if err != nil {
		return Result{}, fmt.Errorf("opening the queue: %w", err)
	}
	watch := newWatch(0)
	records := &backlog{system: system, watch: watch, heldMax: 2 * queueWorkers * perReceive}
	ctx, stop := context.WithCancelCause(context.Background())
	var working sync.WaitGroup
	for range queueWorkers {
		working.Go(func() { stop(queue.Work(ctx, perReceive, records.acknowledge)) })
	}
	result, err := records.measure(ctx, spans)
	stop(nil)
	if err != nil {
		return result, err
	}
	working.Wait()
	if failure := watch.firstFailure.Load(); failure != nil {
		result.Failed, result.FirstFailure = watch.failed.Load(), *failure
	}
	result.Acknowledged, result.Stored = watch.acknowledged.Load(), int64(len(records.isAcknowledged))
	closing, cancelClosing := context.WithTimeout(context.Background(), adminPatience)
	defer cancelClosing()
	left, err := queue.Close(closing)
	if left > 0 {
		err = fmt.Errorf("the queue still has %d of the acknowledged records", left)
	}
	return result, err
}
