package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"kafka-clients/parts"
)

const (
	// Of all clients, these write throughout the test, and as many consume their topics. The others are idle producers.
	activeProducers = 10
	writeInterval   = 200 * time.Millisecond
	// The number of topics that one consumer reads in the final verification.
	verifiedTopics = 20
)

type position struct {
	topic     string
	partition int32
	offset    int64
}

// application is a client with the topics that only it writes to.
type application struct {
	client *kgo.Client
	topics []string
}

// workload runs the clients, and records what they have written and read.
type workload struct {
	seeds        []string
	applications []application
	writers      sync.WaitGroup
	stopWriting  context.CancelFunc

	lock                   sync.Mutex
	sent                   int
	acknowledged, consumed map[position]string
	failures               []error
}

func newClient(seeds []string, options ...kgo.Opt) *kgo.Client {
	return parts.Must(kgo.NewClient(append(options, kgo.SeedBrokers(seeds...))...))
}

// startWorkload returns once every partition has a record.
func startWorkload(ctx context.Context, seeds, topics []string) *workload {
	w := &workload{seeds: seeds, acknowledged: map[position]string{}, consumed: map[position]string{}}
	for own := range slices.Chunk(topics, topicsPerClient) {
		// The client would otherwise close its idle connections after 30 s.
		client := newClient(seeds, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ConnIdleTimeout(9*time.Minute))
		w.applications = append(w.applications, application{client, own})
	}
	w.writeEverywhere(ctx)
	writing, stop := context.WithCancel(ctx)
	w.stopWriting = stop
	for number, app := range w.applications[:activeProducers] {
		w.writers.Go(func() {
			for turn := int32(0); writing.Err() == nil; turn++ {
				w.write(ctx, app.client, &kgo.Record{Topic: app.topics[0], Partition: turn % partitionsPerTopic})
				time.Sleep(writeInterval)
			}
		})
		consumer := w.applications[activeProducers+number].client
		consumer.AddConsumeTopics(app.topics...)
		go w.consume(ctx, consumer)
	}
	return w
}

// write gives each record a unique value, and waits for the results.
func (w *workload) write(ctx context.Context, client *kgo.Client, records ...*kgo.Record) {
	w.lock.Lock()
	for _, record := range records {
		w.sent++
		record.Value = fmt.Append(nil, w.sent)
	}
	w.lock.Unlock()
	results := client.ProduceSync(ctx, records...)
	w.lock.Lock()
	defer w.lock.Unlock()
	for _, result := range results {
		err := result.Err
		if err == nil {
			err = insert(w.acknowledged, result.Record)
		}
		w.addFailure(err)
	}
}

// writeEverywhere appends one record to every partition.
func (w *workload) writeEverywhere(ctx context.Context) {
	for _, app := range w.applications {
		var records []*kgo.Record
		for _, topic := range app.topics {
			for partition := range int32(partitionsPerTopic) {
				records = append(records, &kgo.Record{Topic: topic, Partition: partition})
			}
		}
		w.write(ctx, app.client, records...)
	}
}

func (w *workload) consume(ctx context.Context, client *kgo.Client) {
	for ctx.Err() == nil {
		fetches := client.PollFetches(ctx)
		w.lock.Lock()
		fetches.EachRecord(func(record *kgo.Record) { w.addFailure(insert(w.consumed, record)) })
		w.lock.Unlock()
	}
}

// addFailure needs the lock.
func (w *workload) addFailure(err error) {
	if err != nil {
		w.failures = append(w.failures, err)
	}
}

func insert(records map[position]string, record *kgo.Record) error {
	at := position{record.Topic, record.Partition, record.Offset}
	if earlier, exists := records[at]; exists {
		return fmt.Errorf("%v appears twice, with the values %s and %s", at, earlier, record.Value)
	}
	records[at] = string(record.Value)
	return nil
}

// refreshMetadata makes all clients request metadata at once, for their own topics or for all.
func (w *workload) refreshMetadata(ctx context.Context, ofAllTopics bool) {
	failures := make([]error, len(w.applications))
	var running sync.WaitGroup
	for number, app := range w.applications {
		topics := app.topics
		if ofAllTopics {
			topics = nil
		}
		running.Go(func() { _, failures[number] = requestMetadata(ctx, app.client, topics) })
	}
	running.Wait()
	parts.Check(cmp.Or(failures...))
}

// requestMetadata bypasses the client's cache.
func requestMetadata(ctx context.Context, client kmsg.Requestor, topics []string) (*kmsg.MetadataResponse, error) {
	request := kmsg.NewPtrMetadataRequest()
	for _, topic := range topics {
		request.Topics = append(request.Topics, kmsg.MetadataRequestTopic{Topic: &topic})
	}
	return request.RequestWith(ctx, client)
}

// verify stops the writers. It checks that the topics hold exactly the acknowledged records, each at its offset, and that
// the consumers have received each record of their topics once. It returns the number of records.
func (w *workload) verify(ctx context.Context, topics []string) int {
	w.stopWriting()
	w.writers.Wait()
	stored := map[position]string{}
	for chunk := range slices.Chunk(topics, verifiedTopics) {
		w.readAll(ctx, chunk, stored)
	}
	for at, value := range w.acknowledged {
		parts.Equal(fmt.Sprint("the record at ", at), stored[at], value)
	}
	records := len(stored)
	followed := topics[:activeProducers*topicsPerClient]
	maps.DeleteFunc(stored, func(at position, _ string) bool { return !slices.Contains(followed, at.topic) })
	parts.Until(ctx, "the consumers have received every record", func() bool {
		w.lock.Lock()
		defer w.lock.Unlock()
		parts.Check(cmp.Or(w.failures...))
		return maps.Equal(w.consumed, stored)
	})
	parts.Equal("stored records", records, len(w.acknowledged))
	return records
}

func (w *workload) readAll(ctx context.Context, topics []string, stored map[position]string) {
	client := newClient(w.seeds, kgo.ConsumeTopics(topics...), kgo.FetchMaxWait(100*time.Millisecond))
	defer client.Close()
	var ends kadm.ListedOffsets
	retry(ctx, time.Second, func() (err error) {
		ends, err = kadm.NewClient(client).ListEndOffsets(ctx, topics...)
		return errors.Join(err, ends.Error())
	})
	expected := len(stored)
	ends.Each(func(end kadm.ListedOffset) { expected += int(end.Offset) })
	for len(stored) < expected {
		fetches := client.PollFetches(ctx)
		parts.Check(ctx.Err())
		fetches.EachRecord(func(record *kgo.Record) { parts.Check(insert(stored, record)) })
	}
}
