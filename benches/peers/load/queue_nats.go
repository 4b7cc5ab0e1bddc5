package main

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

const natsWorkerLifetime = 24 * time.Hour

// natsQueue is a replicated pull consumer on a stream with work-queue retention. The workers share a connection to the
// consumer's leader.
type natsQueue struct{ consumer jetstream.Consumer }

func (n *natsStreams) OpenQueue(ctx context.Context) (Queue, error) {
	config := jetstream.ConsumerConfig{
		Durable: "workers", AckPolicy: jetstream.AckExplicitPolicy, AckWait: queueLock, Replicas: len(n.doors),
		// The default of 1,000 is less than the workers can hold.
		MaxAckPending: -1,
	}
	consumer, err := n.door(0).CreateConsumer(ctx, n.stream(0), config)
	if err != nil {
		return nil, err
	}
	for server, connection := range n.connections {
		if cluster := consumer.CachedInfo().Cluster; cluster != nil && cluster.Leader == connection.ConnectedServerName() {
			consumer, err = n.doors[server].Consumer(ctx, n.stream(0), config.Durable)
			return natsQueue{consumer}, err
		}
	}
	return nil, fmt.Errorf("the consumer of %s has no leader", n.stream(0))
}

// Work uses Messages, which nats.go recommends over Fetch for continuous work. Like an Ottla worker, it waits for the
// confirmation of its acknowledgments and for the next records at the same time.
func (q natsQueue) Work(ctx context.Context, perReceive int, done func(...[]byte)) error {
	messages, err := q.consumer.Messages(jetstream.PullMaxMessages(perReceive))
	if err != nil {
		return err
	}
	// Without a deadline, each acknowledgment would start a timer of its own.
	ctx, cancel := context.WithTimeout(ctx, natsWorkerLifetime)
	defer cancel()
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	context.AfterFunc(ctx, messages.Stop)
	received := make(chan jetstream.Msg)
	var acknowledging sync.WaitGroup
	for range perReceive {
		acknowledging.Go(func() {
			for message := range received {
				if err := message.DoubleAck(ctx); err != nil {
					fail(err)
				} else {
					done(message.Data())
				}
			}
		})
	}
	for {
		message, err := messages.Next()
		if err != nil {
			fail(err)
			close(received)
			acknowledging.Wait()
			return context.Cause(ctx)
		}
		received <- message
	}
}

func (q natsQueue) Close(ctx context.Context) (int64, error) {
	info, err := q.consumer.Info(ctx)
	if err != nil {
		return 0, err
	}
	return int64(info.NumPending) + int64(info.NumAckPending), nil
}
