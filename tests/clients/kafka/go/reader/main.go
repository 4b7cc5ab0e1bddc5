// Reads partitions with franz-go. tests/clients/with-readers describes the input and the output.
package main

import (
	"context"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"kafka-clients/parts"
)

const (
	concurrentReads = 8
	readTimeout     = 3 * time.Minute
)

func main() {
	requests := slices.Collect(strings.Lines(string(parts.Must(io.ReadAll(os.Stdin)))))
	results := make([]string, len(requests))
	turns := make(chan struct{}, concurrentReads)
	var running sync.WaitGroup
	for index, request := range requests {
		turns <- struct{}{}
		running.Go(func() {
			results[index] = read(request)
			<-turns
		})
	}
	running.Wait()
	for _, records := range results {
		fmt.Println(records + "end")
	}
}

func read(request string) string {
	var topic, isolation, rack string
	var partition, fetchBytes int32
	var from, end int64
	parts.Must(fmt.Sscan(request, &topic, &partition, &from, &end, &isolation, &fetchBytes, &rack))
	ctx, finish := context.WithTimeout(context.Background(), readTimeout)
	defer finish()
	options := []kgo.Opt{
		kgo.SeedBrokers(strings.Split(os.Args[1], ",")...),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {partition: kgo.NewOffset().At(from)}}),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.FetchMaxPartitionBytes(fetchBytes),
		kgo.FetchMaxWait(100 * time.Millisecond),
		kgo.MetadataMinAge(100 * time.Millisecond),
		kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
			connection, err := new(parts.Line).DialTLS(ctx, network, address)
			if err != nil {
				return nil, err
			}
			return positionWatcher{connection, end, finish}, nil
		}),
	}
	if isolation == "read_committed" {
		options = append(options, kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	}
	if rack != "-" {
		options = append(options, kgo.Rack(rack))
	}
	if login := parts.Closed; login != nil {
		options = append(options, kgo.SASL(scram.Auth{User: login.User, Pass: login.Password}.AsSha256Mechanism()))
	}
	consumer := parts.Must(kgo.NewClient(options...))
	defer consumer.Close()
	var lines strings.Builder
	for ctx.Err() == nil {
		fetches := consumer.PollFetches(ctx)
		if err := fetches.Err(); err != nil && !errors.Is(err, ctx.Err()) {
			parts.Fail("%v: %s", err, request)
		}
		for _, record := range fetches.Records() {
			if record.Offset < end {
				fmt.Fprintln(&lines, record.Offset, record.Timestamp.UnixMilli(), encode(record.Key), encode(record.Value))
			}
		}
	}
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		parts.Fail("the consumer is stuck: %s", request)
	}
	return lines.String()
}

func encode(data []byte) string {
	if data == nil {
		return "-"
	}
	return base64.StdEncoding.EncodeToString(data)
}

// positionWatcher calls finish when the client fetches from end. franz-go does not report its position after offsets
// without records, but it fetches again only once all earlier records have been polled.
type positionWatcher struct {
	net.Conn
	end    int64
	finish func()
}

func (watcher positionWatcher) Write(frame []byte) (int, error) {
	field := func(position int) int16 { return int16(binary.BigEndian.Uint16(frame[position:])) }
	if field(4) == kmsg.Fetch.Int16() {
		request := kmsg.FetchRequest{Version: field(6)}
		// The body follows the client id and an empty list of tags.
		parts.Check(request.ReadFrom(frame[14+field(12)+1:]))
		for _, topic := range request.Topics {
			if topic.Partitions[0].FetchOffset >= watcher.end {
				watcher.finish()
			}
		}
	}
	return watcher.Conn.Write(frame)
}
