// failover kills leaders while a client produces and consumes, with its defaults.
//
//	failover OTTLA                              franz-go
//	failover OTTLA CLIENT PROGRAM [ARGUMENT…]   another client, by a program that verifiable.go describes
//
// It starts a cluster of its own with `ottla demo`. Every acknowledged record must be there once, in order, and a group must
// have read it. How long no acknowledgement and no record came after each death is told, and not judged.
package main

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"time"

	"kafka-clients/demo"
	"kafka-clients/parts"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	partitions = 3
	// every is the time between two records of one partition.
	every = 10 * time.Millisecond
	// between is the time from a death to the return of the node, and from the return of its leadership to the next death.
	// franz-go asks for metadata at most every 5 s (MetadataMinAge): a death within that time after any move of a leader
	// would cost the rest of it.
	between = 6 * time.Second
	topic   = "numbers"
	group   = "readers"
	members = 2
)

// client is what is watched while leaders die. Both of its calls enter what happens in the journals.
type client interface {
	// produce sends rising numbers to every partition until the context ends, and returns once nothing is on its way.
	produce(ctx context.Context, addresses []string, journals *journals)
	// consume reads as a member of the group until the context ends.
	consume(ctx context.Context, addresses []string, journals *journals)
}

func main() {
	name, client := "franz-go", client(franz{})
	if len(os.Args) > 3 {
		name, client = os.Args[2], verifiable(os.Args[3:])
		// The rest is not a choice of parts.
		os.Args = os.Args[:2]
	}
	parts.Run(name, parts.Part{Name: "failover", Within: 5 * time.Minute, Do: func(ctx context.Context) {
		failover(ctx, name, client)
	}})
}

func failover(ctx context.Context, name string, client client) {
	cluster := demo.Start(ctx, parts.Argument("OTTLA"))
	defer cluster.Stop()
	seeds := kgo.SeedBrokers(cluster.Addresses()...)
	asking := parts.Must(kgo.NewClient(seeds))
	defer asking.Close()
	admin := kadm.NewClient(asking)
	parts.Must(admin.CreateTopic(ctx, partitions, 3, nil, topic))

	journals := newJournals()
	reading, enough := context.WithCancel(ctx)
	ended := make(chan struct{})
	for range members {
		go func() {
			client.consume(reading, cluster.Addresses(), journals)
			ended <- struct{}{}
		}()
	}
	defer func() {
		enough()
		for range members {
			<-ended
		}
	}()
	producing, last := context.WithCancel(ctx)
	defer last()
	produced := make(chan struct{})
	go func() {
		client.produce(producing, cluster.Addresses(), journals)
		close(produced)
	}()
	parts.Until(ctx, "every partition has a record that the group has read", journals.haveBegun)

	deaths := map[time.Time]string{}
	for partition, leader := range settledLeaders(ctx, admin) {
		pause(ctx, between)
		deaths[time.Now()] = fmt.Sprintf("node %d, which led partition %d", leader, partition)
		revive := cluster.Kill(leader)
		pause(ctx, between)
		revive()
		settledLeaders(ctx, admin)
	}
	last()
	<-produced
	journals.judge(ctx, seeds)
	for _, death := range slices.SortedFunc(maps.Keys(deaths), time.Time.Compare) {
		acknowledged, read := journals.stalls(death)
		fmt.Printf("%s: no acknowledgement for %.1f s, and no record for %.1f s, after the death of %s\n",
			name, acknowledged.Seconds(), read.Seconds(), deaths[death])
	}
}

func pause(ctx context.Context, length time.Duration) {
	select {
	case <-time.After(length):
	case <-ctx.Done():
		parts.Fail("%v", ctx.Err())
	}
}

// settledLeaders waits until the first replica of every partition leads, as it does in the end, and gives these nodes.
func settledLeaders(ctx context.Context, admin *kadm.Client) (leaders [partitions]int32) {
	parts.Until(ctx, "every partition is led by its first replica", func() bool {
		settled := 0
		for _, partition := range parts.Must(admin.ListTopics(ctx, topic))[topic].Partitions {
			leaders[partition.Partition] = partition.Leader
			if partition.Leader == partition.Replicas[0] {
				settled++
			}
		}
		return settled == partitions
	})
	return leaders
}
