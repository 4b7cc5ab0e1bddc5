// Writes each line of standard input to a topic with franz-go. The first word of a line is its key.
package main

import (
	"bufio"
	"context"
	"errors"
	"log"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	log.SetFlags(0)
	if len(os.Args) != 3 {
		log.Fatal("usage: kafka-producer BOOTSTRAP TOPIC")
	}
	if err := produce(context.Background(), os.Args[1], os.Args[2]); err != nil {
		log.Fatalf("error: %v", err)
	}
}

func produce(ctx context.Context, bootstrap, topic string) error {
	// The client is idempotent by default, so its retries append no duplicates.
	client, err := kgo.NewClient(
		kgo.SeedBrokers(strings.Split(bootstrap, ",")...),
		kgo.AlwaysRetryEOF(), // A new connection that closes means a failed broker, not missing TLS.
		kgo.DefaultProduceTopic(topic),
		kgo.RecordDeliveryTimeout(time.Minute),
	)
	if err != nil {
		return err
	}
	defer client.Close()

	// The first record that fails cancels the context with its error.
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	lines := bufio.NewScanner(os.Stdin)
	lines.Buffer(nil, 1<<20)
	for ctx.Err() == nil && lines.Scan() {
		key, _, _ := strings.Cut(lines.Text(), " ")
		client.Produce(ctx, kgo.KeyStringRecord(key, lines.Text()), func(_ *kgo.Record, err error) {
			if err != nil {
				fail(err)
			}
		})
	}
	flushed := client.Flush(context.WithoutCancel(ctx))
	return errors.Join(flushed, context.Cause(ctx), lines.Err())
}
