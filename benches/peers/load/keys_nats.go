package main

import (
	"context"
	"fmt"
	"strconv"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// natsKeys makes the requests of a key-value store on plain streams, whose histories have no limit.
type natsKeys struct {
	system     *natsStreams
	connection *nats.Conn
	door       jetstream.JetStream
	streams    []jetstream.Stream
	// It receives the records of a history.
	replies *nats.Subscription
}

func (n *natsStreams) subject(key int) string { return fmt.Sprint(n.stream(key%n.logs), ".k", key) }

func (n *natsStreams) Fill(ctx context.Context, first, end, event int) error {
	var futures []jetstream.PubAckFuture
	for key := first; key < end; key++ {
		future, err := n.door(key%n.logs).PublishAsync(n.subject(key), []byte(eventValue(key, event)))
		if err != nil {
			return err
		}
		futures = append(futures, future)
	}
	for _, future := range futures {
		select {
		case <-future.Ok():
		case err := <-future.Err():
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

func (n *natsStreams) Connect(ctx context.Context, caller int) (KeyClient, error) {
	connection, err := nats.Connect(n.connections[caller%len(n.connections)].ConnectedUrl())
	if err != nil {
		return nil, err
	}
	keys := &natsKeys{system: n, connection: connection}
	if keys.door, err = jetstream.New(connection); err != nil {
		return nil, err
	}
	for log := range n.logs {
		stream, err := keys.door.Stream(ctx, n.stream(log))
		if err != nil {
			return nil, err
		}
		keys.streams = append(keys.streams, stream)
	}
	keys.replies, err = connection.SubscribeSync(nats.NewInbox())
	return keys, err
}

func (k *natsKeys) Get(ctx context.Context, key int) (string, string, error) {
	message, err := k.streams[key%len(k.streams)].GetLastMsgForSubject(ctx, k.system.subject(key))
	if err != nil {
		return "", "", err
	}
	return string(message.Data), strconv.FormatUint(message.Sequence, 10), nil
}

func (k *natsKeys) History(ctx context.Context, key int) (values []string, err error) {
	request := fmt.Appendf(nil, `{"seq":1,"next_by_subj":%q,"batch":100}`, k.system.subject(key))
	subject := "$JS.API.DIRECT.GET." + k.system.stream(key%len(k.streams))
	if err := k.connection.PublishRequest(subject, k.replies.Subject, request); err != nil {
		return nil, err
	}
	for {
		message, err := k.replies.NextMsgWithContext(ctx)
		// A message with a status ends the batch.
		if err != nil || message.Header.Get("Status") != "" {
			return values, err
		}
		values = append(values, string(message.Data))
	}
}

func (k *natsKeys) Update(ctx context.Context, key int, value, version string) (string, error) {
	sequence, err := strconv.ParseUint(version, 10, 64)
	if err != nil {
		return "", err
	}
	acknowledgment, err := k.door.Publish(ctx, k.system.subject(key), []byte(value), jetstream.WithExpectLastSequencePerSubject(sequence))
	if err != nil {
		return "", err
	}
	return strconv.FormatUint(acknowledgment.Sequence, 10), nil
}

func (k *natsKeys) Close() { k.connection.Close() }
