package main

import (
	"context"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// How often a worker acknowledges an incomplete batch, such as the last one of the backlog.
const rabbitFlushInterval = 500 * time.Millisecond

// rabbitQueue is a quorum queue. Each worker has a channel on a connection to its leader that no publisher uses.
type rabbitQueue struct {
	system     *rabbit
	connection *amqp.Connection
}

func (r *rabbit) OpenQueue(context.Context) (Queue, error) {
	connection, err := amqp.Dial("amqp://guest:guest@" + r.nodes[0] + "/")
	return rabbitQueue{r, connection}, err
}

// Work subscribes with a prefetch count instead of polling, and acknowledges that many messages at once. AMQP does not
// confirm an acknowledgment, but the next messages arrive only after the queue has applied it.
func (q rabbitQueue) Work(ctx context.Context, perReceive int, done func(...[]byte)) error {
	channel, err := q.connection.Channel()
	if err != nil {
		return err
	}
	defer channel.Close()
	if err := channel.Qos(perReceive, 0, false); err != nil {
		return err
	}
	messages, err := channel.ConsumeWithContext(ctx, q.system.queue(0), "", false, false, false, false, nil)
	if err != nil {
		return err
	}
	var held [][]byte
	var lastTag uint64
	flush := time.Tick(rabbitFlushInterval)
	for {
		select {
		case message, isOpen := <-messages:
			if !isOpen {
				return amqp.ErrClosed
			}
			held, lastTag = append(held, message.Body), message.DeliveryTag
			if len(held) < perReceive {
				continue
			}
		case <-flush:
			if len(held) == 0 {
				continue
			}
		}
		if err := channel.Ack(lastTag, len(held) > 1); err != nil {
			return err
		}
		done(held...)
		held = held[:0]
	}
}

// Close disconnects first, because unacknowledged messages are counted only once they are back in the queue.
func (q rabbitQueue) Close(ctx context.Context) (int64, error) {
	if err := q.connection.Close(); err != nil {
		return 0, err
	}
	return q.system.Stored(ctx)
}
