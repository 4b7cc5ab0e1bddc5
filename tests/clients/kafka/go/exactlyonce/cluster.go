package main

import (
	"context"

	"kafka-clients/parts"

	"github.com/twmb/franz-go/pkg/kadm"
)

// victims are the brokers to kill. Each search returns just after it has seen an open transaction.
var victims = []struct {
	role string
	find func(context.Context, *kadm.Client) int32
}{
	{"the transaction coordinator", func(ctx context.Context, admin *kadm.Client) int32 {
		return openTransaction(ctx, admin).Coordinator
	}},
	{"a leader of the output", func(ctx context.Context, admin *kadm.Client) int32 {
		leader := int32(-1)
		parts.Until(ctx, "the output has a leader", func() bool {
			leader = parts.Must(admin.ListTopics(ctx, output))[output].Partitions[0].Leader
			return leader >= 0
		})
		openTransaction(ctx, admin)
		return leader
	}},
	{"the group coordinator", func(ctx context.Context, admin *kadm.Client) int32 {
		var found kadm.FindCoordinatorResponse
		parts.Until(ctx, "the group has a coordinator", func() bool {
			found = admin.FindGroupCoordinators(ctx, group)[group]
			return found.Err == nil
		})
		openTransaction(ctx, admin)
		return found.NodeID
	}},
}

// openTransaction waits until a transaction is open, and returns it.
func openTransaction(ctx context.Context, admin *kadm.Client) kadm.ListedTransaction {
	var open kadm.ListedTransactions
	parts.Until(ctx, "a transaction is open", func() bool {
		// The list of the other brokers suffices if one fails to answer.
		open, _ = admin.ListTransactions(ctx, nil, []string{"Ongoing"})
		return len(open) > 0
	})
	return open.Sorted()[0]
}

// awaitReplicas waits until every broker answers and all replicas are in sync.
func awaitReplicas(ctx context.Context, admin *kadm.Client) {
	parts.Until(ctx, "all replicas are in sync", func() bool {
		topics, err := admin.ListTopics(ctx, input, output)
		inSync := 0
		topics.EachPartition(func(partition kadm.PartitionDetail) { inSync += len(partition.ISR) })
		if err != nil || inSync != 2*partitions*replicas {
			return false
		}
		_, err = admin.ListTransactions(ctx, nil, nil)
		return err == nil
	})
}

// awaitIdle waits until the group has committed the whole input, and no transaction holds the output back.
func awaitIdle(ctx context.Context, admin *kadm.Client) {
	parts.Until(ctx, "the group has committed the end of the input", func() bool {
		offsets, err := admin.FetchOffsets(ctx, group)
		return err == nil && areEnds(ctx, admin, input, func(partition int32) int64 {
			return offsets[input][partition].At
		})
	})
	parts.Until(ctx, "the last stable offsets have reached the high watermarks", func() bool {
		stable, err := admin.ListCommittedOffsets(ctx, output)
		return err == nil && areEnds(ctx, admin, output, func(partition int32) int64 {
			return stable[output][partition].Offset
		})
	})
}

// areEnds reports whether offsetOf returns the high watermark for each partition of the topic.
func areEnds(ctx context.Context, admin *kadm.Client, topic string, offsetOf func(int32) int64) bool {
	ends, err := admin.ListEndOffsets(ctx, topic)
	matches := 0
	ends.Each(func(end kadm.ListedOffset) {
		if end.Err == nil && end.Offset == offsetOf(end.Partition) {
			matches++
		}
	})
	return err == nil && matches == partitions
}
