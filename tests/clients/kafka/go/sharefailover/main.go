// sharefailover kills each node in turn while two instances of Kafka's VerifiableShareConsumer work.
//
//	sharefailover OTTLA JARS
//
// Every record must be delivered, none after a confirmed acknowledgement, and the group must end without lag.
package main

import (
	"context"
	"fmt"
	"os"
	"sync"
	"time"

	"kafka-clients/demo"
	"kafka-clients/parts"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	topic      = "jobs"
	group      = "workers"
	partitions = 3
	// step is the number of records that each partition must finish between two faults.
	step = 100
)

func main() {
	if len(os.Args) != 3 {
		fmt.Fprintln(os.Stderr, "usage: sharefailover OTTLA JARS")
		os.Exit(2)
	}
	ottla, jars := os.Args[1], os.Args[2]
	// The arguments do not select parts.
	os.Args = os.Args[:2]
	parts.Run("share-failover", parts.Part{Name: "failover", Within: 5 * time.Minute, Do: func(ctx context.Context) {
		failover(ctx, ottla, jars)
	}})
}

func failover(ctx context.Context, ottla, jars string) {
	cluster := demo.Start(ctx, ottla)
	defer cluster.Stop()
	client := parts.Must(kgo.NewClient(kgo.SeedBrokers(cluster.Addresses()...),
		kgo.RecordPartitioner(kgo.RoundRobinPartitioner()), kgo.MetadataMinAge(100*time.Millisecond)))
	defer client.Close()
	admin := kadm.NewClient(client)
	parts.Must(admin.CreateTopic(ctx, partitions, 3, nil, topic))

	history := newHistory()
	for _, mode := range []string{"auto", "sync"} {
		defer history.consume(jars, cluster.Addresses(), mode)()
	}
	producing, stopProducing := context.WithCancel(ctx)
	defer stopProducing()
	var producer sync.WaitGroup
	producer.Go(func() {
		for ticks := time.Tick(3 * time.Millisecond); producing.Err() == nil; <-ticks {
			client.Produce(ctx, &kgo.Record{Topic: topic, Value: []byte("job")}, nil)
		}
	})
	parts.Until(ctx, "both consumers have joined", func() bool {
		request := kmsg.ShareGroupDescribeRequest{GroupIDs: []string{group}}
		response, err := request.RequestWith(ctx, client)
		return err == nil && len(response.Groups[0].Members) == 2
	})

	// Killing every node covers the leader of each partition and the group's coordinator.
	for node := int32(1); node <= 3; node++ {
		history.awaitProgress(ctx)
		revive := cluster.Kill(node)
		history.awaitProgress(ctx)
		revive()
		parts.Until(ctx, "all replicas are in sync", func() bool {
			topics, err := admin.ListTopics(ctx, topic)
			inSync := 0
			for _, partition := range topics[topic].Partitions {
				inSync += len(partition.ISR)
			}
			return err == nil && inSync == 3*partitions
		})
	}
	stopProducing()
	producer.Wait()
	parts.Check(client.Flush(ctx))

	var total int64
	parts.Until(ctx, "the group has no lag", func() bool {
		request := kmsg.DescribeShareGroupOffsetsRequest{Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: group}}}
		response, err := request.RequestWith(ctx, client)
		if err != nil || response.Groups[0].ErrorCode != 0 {
			return false
		}
		total = 0
		for _, partition := range response.Groups[0].Topics[0].Partitions {
			if partition.Lag != 0 {
				return false
			}
			total += partition.StartOffset
		}
		return true
	})
	history.check(ctx, int(total))
}
