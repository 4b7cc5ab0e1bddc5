package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// How long a transaction of the transactional cell accepts records.
	commitInterval = 100 * time.Millisecond
	// The delay before a request in a transaction is retried.
	transactionRetry = 20 * time.Millisecond
	// The number of producers in the small-transactions cell.
	smallProducers = 16
	// The number of partitions in a small transaction.
	smallPartitions = 3
	// The first version of TxnOffsetCommit that adds the group to the transaction implicitly (KIP-890).
	implicitOffsetsVersion = 5
)

// transactions runs a transactional cell, and counts the committed records afterwards.
func transactions(system System, plan Plan, spans Spans) (Result, error) {
	_, isKafka := system.(*kafka)
	if !isKafka || plan.Tier == LeaderCache {
		return Result{}, errors.New("transactions need the Kafka protocol and a majority tier")
	}
	load := periodicCommits
	if plan.Cell == SmallTransactions {
		load = smallTransactions
	}
	result, err := load(plan, spans)
	if err != nil {
		return result, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), adminPatience)
	defer cancel()
	if result.Stored, err = countCommitted(ctx, plan, result.Acknowledged); err != nil {
		return result, fmt.Errorf("counting the committed records: %w", err)
	}
	return result, nil
}

// openTransactional returns a client that has obtained its producer id.
func openTransactional(plan Plan, id string, options ...kgo.Opt) (*kgo.Client, error) {
	client, err := kgo.NewClient(append(options,
		kgo.SeedBrokers(plan.Nodes...),
		kgo.DefaultProduceTopic(plan.Name),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.TransactionalID(id),
		// Kafka rejects a write while the previous transaction is still ending. franz-go refreshes its metadata
		// before it retries, which by default it does only every five seconds.
		kgo.MetadataMinAge(transactionRetry),
		kgo.RetryBackoffFn(func(int) time.Duration { return transactionRetry }),
	)...)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), adminPatience)
	defer cancel()
	err = until(ctx, func() error {
		_, _, err := client.ProducerID(ctx)
		return err
	})
	if err != nil {
		client.Close()
		return nil, err
	}
	return client, nil
}

func commit(client *kgo.Client) error {
	ctx, cancel := context.WithTimeout(context.Background(), appendPatience)
	defer cancel()
	if err := client.Flush(ctx); err != nil {
		return err
	}
	return client.EndTransaction(ctx, kgo.TryCommit)
}

// committing is a producer that submits no records while it commits.
type committing struct {
	kafka
	boundary sync.RWMutex
}

func (c *committing) Submit(log int, record []byte, done func(error)) {
	c.boundary.RLock()
	defer c.boundary.RUnlock()
	c.kafka.Submit(log, record, done)
}

// commitUntil commits periodically, and once more when stop is closed.
func (c *committing) commitUntil(stop <-chan struct{}) error {
	for {
		select {
		case <-stop:
			return commit(c.client)
		case <-time.After(commitInterval):
		}
		c.boundary.Lock()
		err := commit(c.client)
		if err == nil {
			err = c.client.BeginTransaction()
		}
		c.boundary.Unlock()
		if err != nil {
			return err
		}
	}
}

// periodicCommits runs the load of the batched cell in transactions.
func periodicCommits(plan Plan, spans Spans) (Result, error) {
	client, err := openTransactional(plan, plan.Name)
	if err != nil {
		return Result{}, err
	}
	defer client.Close()
	if err := client.BeginTransaction(); err != nil {
		return Result{}, err
	}
	producer := &committing{kafka: kafka{client: client}}
	stop, ended := make(chan struct{}), make(chan error)
	go func() { ended <- producer.commitUntil(stop) }()
	result := batched(producer, plan.Logs, spans)
	close(stop)
	return result, <-ended
}

// smallTransactions runs producers that each commit one small transaction after another. Each record is
// counted when its transaction commits, with the latency of the whole transaction.
func smallTransactions(plan Plan, spans Spans) (Result, error) {
	clients := make([]*kgo.Client, smallProducers)
	for producer := range clients {
		client, err := openTransactional(plan, producerName(plan, producer), kgo.ProducerLinger(0))
		if err != nil {
			return Result{}, err
		}
		defer client.Close()
		clients[producer] = client
	}
	watch := newWatch(smallProducers)
	failures := make([]error, smallProducers)
	var stop atomic.Bool
	var running sync.WaitGroup
	for producer, client := range clients {
		running.Go(func() {
			values := payloads(uint64(producer))
			for turn := 0; !stop.Load() && failures[producer] == nil; turn++ {
				began := time.Now()
				failures[producer] = smallTransaction(client, plan, producer, turn, values[turn%variety])
				for range smallPartitions {
					watch.note(producer, began, failures[producer])
				}
			}
		})
	}
	result := watch.spans(spans)
	stop.Store(true)
	running.Wait()
	return watch.finish(result), errors.Join(failures...)
}

// producerName is the transactional id and the consumer group of a producer.
func producerName(plan Plan, producer int) string {
	return fmt.Sprintf("%s-%d", plan.Name, producer)
}

func smallTransaction(client *kgo.Client, plan Plan, producer, turn int, value []byte) error {
	ctx, cancel := context.WithTimeout(context.Background(), appendPatience)
	defer cancel()
	if err := client.BeginTransaction(); err != nil {
		return err
	}
	records := make([]*kgo.Record, smallPartitions)
	for index := range records {
		records[index] = &kgo.Record{Partition: int32((producer + index) % plan.Logs), Value: value}
	}
	if err := client.ProduceSync(ctx, records...).FirstErr(); err != nil {
		return err
	}
	if err := sendOffset(ctx, client, producerName(plan, producer), plan.Name, int64(turn)); err != nil {
		return err
	}
	return commit(client)
}

// sendOffset adds a group offset to the transaction. franz-go does this only for a member of the group, whose
// fetches would add to the load.
func sendOffset(ctx context.Context, client *kgo.Client, name, topic string, offset int64) error {
	id, epoch, err := client.ProducerID(ctx)
	if err != nil {
		return err
	}
	partition := kmsg.NewTxnOffsetCommitRequestTopicPartition()
	partition.Offset = offset
	request := kmsg.NewPtrTxnOffsetCommitRequest()
	request.TransactionalID, request.Group = name, name
	request.ProducerID, request.ProducerEpoch = id, epoch
	request.Topics = []kmsg.TxnOffsetCommitRequestTopic{
		{Topic: topic, Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{partition}},
	}
	for {
		response, err := request.RequestWith(ctx, client)
		if err != nil {
			return err
		}
		if response.Version < implicitOffsetsVersion {
			return fmt.Errorf("the broker supports only version %d of TxnOffsetCommit", response.Version)
		}
		if len(response.Topics) != 1 || len(response.Topics[0].Partitions) != 1 {
			return errors.New("the TxnOffsetCommit response does not have exactly one partition")
		}
		err = kerr.ErrorForCode(response.Topics[0].Partitions[0].ErrorCode)
		if !kerr.IsRetriable(err) && !errors.Is(err, kerr.ConcurrentTransactions) {
			return err
		}
		time.Sleep(transactionRetry)
	}
}

// countCommitted reads the topic as a read_committed consumer until it has seen the expected number of records.
// End offsets cannot be used instead, because they also count transaction markers and aborted records.
func countCommitted(ctx context.Context, plan Plan, expected int64) (int64, error) {
	consumer, err := kgo.NewClient(
		kgo.SeedBrokers(plan.Nodes...),
		kgo.ConsumeTopics(plan.Name),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
	)
	if err != nil {
		return 0, err
	}
	defer consumer.Close()
	var count int64
	for count < expected {
		fetches := consumer.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return count, fmt.Errorf("after %d of %d records: %w", count, expected, err)
		}
		count += int64(fetches.NumRecords())
	}
	return count, nil
}
