package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"sync"

	"github.com/nats-io/nats.go/jetstream"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// How many unacknowledged messages a RabbitMQ consumer may hold, and how many it acknowledges at once.
	rabbitPrefetch = 1000
	rabbitAckEvery = 100
)

// Reader is a system that has consumers.
type Reader interface {
	// Read delivers the records of all logs from the beginning, until an error occurs or the context ends. It may
	// deliver the records of different logs concurrently.
	Read(ctx context.Context, deliver func(log int, record []byte)) error
}

// readEach runs one consumer per log, and stops them all at the first error.
func readEach(ctx context.Context, logs int, read func(ctx context.Context, log int) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var running sync.WaitGroup
	for log := range logs {
		running.Go(func() { cancel(read(ctx, log)) })
	}
	running.Wait()
	return context.Cause(ctx)
}

func (k *kafka) Read(ctx context.Context, deliver func(int, []byte)) error {
	seeds := k.client.OptValue(kgo.SeedBrokers).([]string)
	consumer, err := kgo.NewClient(kgo.SeedBrokers(seeds...), kgo.ConsumeTopics(k.topic))
	if err != nil {
		return err
	}
	defer consumer.Close()
	for {
		fetches := consumer.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		fetches.EachRecord(func(record *kgo.Record) { deliver(int(record.Partition), record.Value) })
	}
}

// Read decodes batches with franz-go, so that a record costs the client as much as over the Kafka protocol.
func (o *ottla) Read(ctx context.Context, deliver func(int, []byte)) error {
	return readEach(ctx, len(o.lanes), func(ctx context.Context, log int) error {
		position, decompressor := kgo.ProcessFetchPartitionOpts{}, kgo.DefaultDecompressor()
		for {
			body, err := o.fetch(ctx, log, position.Offset)
			if err != nil {
				return err
			}
			response := kmsg.FetchResponseTopicPartition{RecordBatches: body}
			page, next := kgo.ProcessFetchPartition(position, &response, decompressor, nil)
			if page.Err != nil {
				return page.Err
			}
			for _, record := range page.Records {
				deliver(log, record.Value)
			}
			position.Offset = next
		}
	})
}

func (o *ottla) fetch(ctx context.Context, log int, offset int64) ([]byte, error) {
	url := fmt.Sprintf("http://%s/v1/topics/%s/partitions/%d/records?offset=%d&wait_ms=5000",
		o.nodes[o.leaders[log].Load()], o.topic, log, offset)
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	request.Header.Set("Accept", batches)
	response, err := o.http.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if response.StatusCode/100 != 2 {
		return nil, fmt.Errorf("GET %s: %s: %s", url, response.Status, body)
	}
	return body, err
}

// Read uses ordered consumers, which need no acknowledgments, like Kafka consumers without a group.
func (n *natsStreams) Read(ctx context.Context, deliver func(int, []byte)) error {
	return readEach(ctx, n.logs, func(ctx context.Context, log int) error {
		consumer, err := n.door(log).OrderedConsumer(ctx, n.stream(log), jetstream.OrderedConsumerConfig{})
		if err != nil {
			return err
		}
		messages, err := consumer.Messages()
		if err != nil {
			return err
		}
		context.AfterFunc(ctx, messages.Stop)
		for {
			message, err := messages.Next()
			if err != nil {
				return err
			}
			deliver(log, message.Data())
		}
	})
}

// Read removes the records from the queues, so they can be read only once.
func (r *rabbit) Read(ctx context.Context, deliver func(int, []byte)) error {
	return readEach(ctx, len(r.doors), func(ctx context.Context, log int) error {
		connection, err := amqp.Dial("amqp://guest:guest@" + r.nodes[log%len(r.nodes)] + "/")
		if err != nil {
			return err
		}
		defer connection.Close()
		channel, err := connection.Channel()
		if err != nil {
			return err
		}
		if err := channel.Qos(rabbitPrefetch, 0, false); err != nil {
			return err
		}
		messages, err := channel.ConsumeWithContext(ctx, r.queue(log), "", false, false, false, false, nil)
		if err != nil {
			return err
		}
		for message := range messages {
			deliver(log, message.Body)
			if message.DeliveryTag%rabbitAckEvery == 0 {
				if err := message.Ack(true); err != nil {
					return err
				}
			}
		}
		return amqp.ErrClosed
	})
}
