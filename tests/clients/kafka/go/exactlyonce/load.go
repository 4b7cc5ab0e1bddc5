package main

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"kafka-clients/parts"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	inputInterval = 20 * time.Millisecond
	// backlogMax is how far the input may be ahead of the committed output.
	backlogMax = 200
	// progressTimeout is how long the copier may take to work off its backlog after a fault.
	progressTimeout = 2 * time.Minute
)

// load writes the numbers from 0 to the input, and follows the committed output.
type load struct {
	client       *kgo.Client
	sent, copied atomic.Int64
	firstError   atomic.Pointer[error]
	stopWriting  context.CancelFunc
	writer       sync.WaitGroup
}

func startLoad(ctx context.Context, seeds kgo.Opt) *load {
	writing, stop := context.WithCancel(ctx)
	l := &load{stopWriting: stop, client: parts.Must(kgo.NewClient(seeds,
		kgo.MetadataMinAge(100*time.Millisecond), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ConsumeTopics(output), kgo.FetchIsolationLevel(kgo.ReadCommitted())))}
	l.writer.Go(func() {
		for ; writing.Err() == nil; time.Sleep(inputInterval) {
			if l.sent.Load()-l.copied.Load() < backlogMax {
				l.write(ctx, l.sent.Add(1)-1)
			}
		}
	})
	go l.follow(ctx)
	return l
}

func (l *load) write(ctx context.Context, number int64) {
	value := strconv.AppendInt(nil, number, 10)
	record := &kgo.Record{Topic: input, Partition: int32(number % partitions), Key: value, Value: value}
	l.client.Produce(ctx, record, func(_ *kgo.Record, err error) {
		if err != nil {
			l.fail(fmt.Errorf("writing input %d: %w", number, err))
		}
	})
}

// follow reads during the faults, so it also catches an aborted record that is visible only for a moment.
func (l *load) follow(ctx context.Context) {
	seen := map[string]*kgo.Record{}
	for ctx.Err() == nil {
		fetches := l.client.PollFetches(ctx)
		if fetches.IsClientClosed() {
			return
		}
		fetches.EachRecord(func(record *kgo.Record) {
			if first := seen[string(record.Value)]; first != nil {
				l.fail(fmt.Errorf("input %s is at offset %d of partition %d, and again at offset %d of partition %d",
					record.Value, first.Offset, first.Partition, record.Offset, record.Partition))
			}
			seen[string(record.Value)] = record
		})
		l.copied.Store(int64(len(seen)))
	}
}

func (l *load) fail(err error) {
	l.firstError.CompareAndSwap(nil, &err)
}

func (l *load) failure() error {
	if err := l.firstError.Load(); err != nil {
		return *err
	}
	return nil
}

// awaitProgress waits until the output has a record that was written after this call.
func (l *load) awaitProgress(ctx context.Context, event string) {
	l.awaitCopies(ctx, l.sent.Load()+1, event)
}

func (l *load) awaitCopies(ctx context.Context, count int64, event string) {
	ctx, cancel := context.WithTimeout(ctx, progressTimeout)
	defer cancel()
	start := time.Now()
	defer func() {
		fmt.Printf("%d of %d inputs are copied %.1f s after %s\n", l.copied.Load(), l.sent.Load(), time.Since(start).Seconds(), event)
	}()
	parts.Until(ctx, fmt.Sprintf("%d inputs are copied after %s", count, event), func() bool {
		parts.Check(l.failure())
		return l.copied.Load() >= count
	})
}

// finish ends the input, waits until all of it is copied, and returns its length.
func (l *load) finish(ctx context.Context) int {
	l.stopWriting()
	l.writer.Wait()
	l.awaitCopies(ctx, l.sent.Load(), "the end of the input")
	return int(l.sent.Load())
}

func (l *load) close() {
	l.stopWriting()
	l.writer.Wait()
	l.client.Close()
}

// readOutput returns the values of the output from its start. Each partition ends with a marker.
func readOutput(ctx context.Context, seeds kgo.Opt, isolation kgo.IsolationLevel, ends kadm.ListedOffsets) []string {
	client := parts.Must(kgo.NewClient(seeds, kgo.ConsumeTopics(output), kgo.FetchIsolationLevel(isolation), kgo.KeepControlRecords()))
	defer client.Close()
	unread := map[int32]int64{}
	ends.Each(func(end kadm.ListedOffset) {
		if end.Offset > 0 {
			unread[end.Partition] = end.Offset
		}
	})
	var values []string
	for len(unread) > 0 {
		fetches := client.PollFetches(ctx)
		parts.Check(fetches.Err())
		fetches.EachRecord(func(record *kgo.Record) {
			if !record.Attrs.IsControl() {
				values = append(values, string(record.Value))
			}
			if record.Offset+1 >= unread[record.Partition] {
				delete(unread, record.Partition)
			}
		})
	}
	return values
}

func requireEachOnce(values []string, inputs int) {
	counts := map[string]int{}
	for _, value := range values {
		counts[value]++
	}
	for number := range inputs {
		parts.Equal(fmt.Sprintf("the copies of input %d", number), counts[strconv.Itoa(number)], 1)
	}
	parts.Equal("the records in the output", len(values), inputs)
}
