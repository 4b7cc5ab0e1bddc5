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

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	keyedProducers = 16
	keyedLinger    = 5 * time.Millisecond
	groupMembers   = 3
	// The unacknowledged records of each producer in the cell keyed-wide.
	wideWindow = 20_000
)

// keyed measures producers that leave partitioning and batching to their client. With a consumer group, it measures the
// records that the group receives.
func keyed(system System, plan Plan, spans Spans) (Result, error) {
	cluster, isKafka := system.(*kafka)
	if !isKafka {
		return Result{}, errors.New("the keyed cells need the Kafka protocol")
	}
	load := &keyedLoad{plan: plan, origin: time.Now(), writes: newWatch(keyedProducers)}
	ctx, cancel := context.WithCancelCause(context.Background())
	defer cancel(nil)
	measured := load.writes
	var reading, writing sync.WaitGroup
	if plan.Cell == KeyedGroup {
		measured = newWatch(groupMembers)
		for member := range groupMembers {
			reading.Go(func() { cancel(load.consume(ctx, member, measured)) })
		}
	}
	for producer := range keyedProducers {
		writing.Go(func() {
			if err := load.produce(producer); err != nil {
				cancel(err)
			}
		})
	}
	result := measured.spans(spans)
	load.stop.Store(true)
	writing.Wait()
	if err := awaitDelivery(ctx, measured, load.writes.acknowledged.Load()); err != nil {
		return result, err
	}
	stored, err := cluster.Stored(ctx)
	err = errors.Join(err, context.Cause(ctx))
	cancel(nil)
	reading.Wait()
	result = measured.finish(result)
	result.Stored, result.Failed = stored, load.writes.failed.Load()
	return result, err
}

// keyedLoad is the state that the clients of a keyed cell share. Each value starts with its send time, relative to origin.
type keyedLoad struct {
	plan   Plan
	origin time.Time
	writes *Watch
	stop   atomic.Bool
}

// produce runs one producer, and returns once all its records are acknowledged.
func (l *keyedLoad) produce(producer int) error {
	window := outstandingMax / keyedProducers
	if l.plan.Cell == KeyedWide {
		window = wideWindow
	}
	client, err := kgo.NewClient(
		kgo.SeedBrokers(l.plan.Nodes...),
		kgo.MaxBufferedRecords(2*wideWindow),
		kgo.DefaultProduceTopic(l.plan.Name),
		kgo.ProducerLinger(keyedLinger),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
	)
	if err != nil {
		return err
	}
	defer client.Close()
	values := payloads(uint64(producer))
	// The client's own limit would make it stop lingering whenever the limit is reached.
	room := make(chan struct{}, window)
	for number := producer; !l.stop.Load(); number += keyedProducers {
		room <- struct{}{}
		due := time.Now()
		if l.plan.Cell == KeyedSteady {
			due = l.origin.Add(time.Duration(number) * time.Second / time.Duration(l.plan.Rate))
			time.Sleep(time.Until(due))
		}
		value := bytes.Clone(values[number/keyedProducers%variety])
		binary.BigEndian.PutUint64(value, uint64(due.Sub(l.origin)))
		record := &kgo.Record{Key: fmt.Appendf(nil, "%d", number), Value: value}
		client.Produce(context.Background(), record, func(_ *kgo.Record, err error) {
			l.writes.latencyMicros.Add(time.Since(due).Microseconds())
			l.writes.note(producer, due, err)
			<-room
		})
	}
	return client.Flush(context.Background())
}

// consume runs one member of the group until an error occurs or the context ends.
func (l *keyedLoad) consume(ctx context.Context, member int, received *Watch) error {
	client, err := kgo.NewClient(
		kgo.SeedBrokers(l.plan.Nodes...),
		kgo.ConsumerGroup(l.plan.Name),
		kgo.ConsumeTopics(l.plan.Name),
		// With these two options, a rebalance repeats no record, so the count can be verified.
		kgo.BlockRebalanceOnPoll(),
		kgo.GreedyAutoCommit(),
	)
	if err != nil {
		return err
	}
	defer client.CloseAllowingRebalance()
	for {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		fetches.EachRecord(func(record *kgo.Record) {
			received.note(member, l.origin.Add(time.Duration(binary.BigEndian.Uint64(record.Value))), nil)
		})
		client.AllowRebalance()
	}
}
