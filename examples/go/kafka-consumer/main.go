// Prints the values of a topic as a member of a consumer group, with franz-go.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math"
	"net"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	log.SetFlags(0)
	if len(os.Args) != 4 && len(os.Args) != 5 {
		log.Fatal("usage: kafka-consumer BOOTSTRAP TOPIC GROUP [COUNT]")
	}
	count := math.MaxInt
	if len(os.Args) == 5 {
		var err error
		if count, err = strconv.Atoi(os.Args[4]); err != nil {
			log.Fatalf("error: COUNT: %v", err)
		}
	}
	signal.Ignore(syscall.SIGPIPE) // A closed output becomes a write error, so the consumer still leaves its group.
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := consume(ctx, os.Args[1], os.Args[2], os.Args[3], count); err != nil {
		log.Fatalf("error: %v", err)
	}
}

func consume(ctx context.Context, bootstrap, topic, group string, remaining int) error {
	client, err := kgo.NewClient(
		kgo.SeedBrokers(strings.Split(bootstrap, ",")...),
		kgo.AlwaysRetryEOF(), // A new connection that closes means a failed broker, not missing TLS.
		kgo.ConsumeTopics(topic),
		kgo.ConsumerGroup(group),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.DisableAutoCommit(),
		kgo.BlockRebalanceOnPoll(), // The member keeps its partitions from a poll until AllowRebalance.
	)
	if err != nil {
		return err
	}
	defer client.CloseAllowingRebalance() // Leaves the group.

	for remaining > 0 {
		fetches := client.PollRecords(ctx, min(remaining, 100))
		if ctx.Err() != nil {
			return nil
		}
		for _, failure := range fetches.Errors() {
			if !recoverable(failure.Err) {
				return failure.Err
			}
			log.Printf("retrying: %v", failure.Err)
		}
		records := fetches.Records()
		for _, record := range records {
			if _, err := fmt.Printf("%s\n", record.Value); err != nil {
				return err
			}
		}
		remaining -= len(records)
		// Committing after processing gives at-least-once delivery. A signal does not cancel the commit.
		if err := client.CommitRecords(context.WithoutCancel(ctx), records...); recoverable(err) {
			log.Printf("could not commit: %v", err)
		} else if err != nil {
			return err
		}
		client.AllowRebalance()
	}
	return nil
}

// recoverable reports whether the client recovers from err by retrying or by rejoining the group.
func recoverable(err error) bool {
	var network net.Error
	return errors.As(err, &network) || kgo.IsRetryableBrokerErr(err) ||
		kerr.IsRetriable(err) || errors.Is(err, kerr.UnknownMemberID) ||
		errors.Is(err, kerr.IllegalGeneration) || errors.Is(err, kerr.RebalanceInProgress)
}
