// Command stalls runs franz-go with its default settings as a client program of `jepsen clients`: one producer, and two
// consumers for each group protocol.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

const sendInterval = 50 * time.Millisecond

type fields map[string]any

var output sync.Mutex

func emit(event string, values fields) {
	output.Lock()
	defer output.Unlock()
	values["event"] = event
	must(0, json.NewEncoder(os.Stdout).Encode(values))
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func main() {
	seeds := kgo.SeedBrokers(strings.Split(os.Args[1], ",")...)
	topic, partitions := os.Args[2], must(strconv.Atoi(os.Args[3]))
	producing, stopProducing := context.WithCancel(context.Background())
	consuming, stopConsuming := context.WithCancel(context.Background())
	var clients sync.WaitGroup

	emit("producer", fields{"producer": "franz-go", "idempotent": true})
	producer := newClient("franz-go", seeds, kgo.DefaultProduceTopic(topic), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	clients.Go(func() { produce(producing, "franz-go", producer, partitions) })
	for _, protocol := range []string{"classic", "consumer"} {
		group := "franz-go-" + protocol
		for _, name := range []string{group + "-1", group + "-2"} {
			options := []kgo.Opt{seeds, kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic)}
			if protocol == "consumer" {
				options = append(options, kgo.ServerSideBalancer())
			}
			emit("consumer", fields{"consumer": name, "group": group})
			consumer := newClient(name, options...)
			clients.Go(func() { consume(consuming, name, consumer) })
		}
	}
	emit("ready", fields{})

	input := bufio.NewReader(os.Stdin)
	_, _ = input.ReadString('\n')
	stopProducing()
	must(io.Copy(io.Discard, input))
	stopConsuming()
	clients.Wait()
}

func newClient(name string, options ...kgo.Opt) *kgo.Client {
	prefix := func() string { return time.Now().Format(time.TimeOnly) + " " + name + " " }
	return must(kgo.NewClient(append(options, kgo.WithLogger(kgo.BasicLogger(os.Stderr, kgo.LogLevelInfo, prefix)))...))
}

func produce(ctx context.Context, name string, client *kgo.Client, partitions int) {
	defer client.Close()
	for sequence := 0; ctx.Err() == nil; sequence++ {
		emit("sent", fields{"producer": name, "sequence": sequence})
		record := &kgo.Record{Partition: int32(sequence % partitions), Value: fmt.Appendf(nil, "%s:%d", name, sequence)}
		client.Produce(context.Background(), record, func(record *kgo.Record, err error) {
			if err != nil {
				emit("send_failed", fields{"producer": name, "sequence": sequence, "error": err.Error()})
				return
			}
			emit("acknowledged", fields{"producer": name, "sequence": sequence, "partition": record.Partition, "offset": record.Offset})
		})
		time.Sleep(sendInterval)
	}
	emit("stopped", fields{"producer": name})
	must(0, client.Flush(context.Background()))
}

func consume(ctx context.Context, name string, client *kgo.Client) {
	defer client.Close()
	for ctx.Err() == nil {
		fetches := client.PollFetches(ctx)
		fetches.EachError(func(_ string, _ int32, err error) {
			if ctx.Err() == nil {
				emit(severity(err), fields{"source": name, "error": err.Error()})
			}
		})
		fetches.EachRecord(func(record *kgo.Record) {
			emit("read", fields{"consumer": name, "partition": record.Partition, "offset": record.Offset, "value": string(record.Value)})
		})
	}
}

// severity classifies an error of a poll. The client reports a lost group session and then rejoins, which is recoverable if the
// cause is a connection error, or a coordinator that stayed unavailable for longer than the client retries.
func severity(err error) string {
	_, isSession := errors.AsType[*kgo.ErrGroupSession](err)
	code, hasCode := errors.AsType[*kerr.Error](err)
	if isSession && (!hasCode || code == kerr.CoordinatorNotAvailable || code == kerr.NotCoordinator) {
		return "recoverable"
	}
	return "fatal"
}
