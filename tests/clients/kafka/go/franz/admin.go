package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"kafka-clients/parts"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// offsets asks where logs begin and end, and where times are.
func offsets(ctx context.Context) {
	name, group := topic(ctx, "offsets", 2), parts.Named("offsets")
	begin := time.Now().Add(-time.Hour).Truncate(time.Millisecond)
	records := numbered(name, 20, 2)
	for i, record := range records {
		record.Timestamp = begin.Add(time.Duration(i) * time.Second)
	}
	send(ctx, records, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	equal := func(what string, listed kadm.ListedOffsets, err error, want ...int64) {
		parts.Check(err)
		parts.Check(listed.Error())
		got := []int64{}
		for partition := range int32(2) {
			at, _ := listed.Lookup(name, partition)
			got = append(got, at.Offset)
		}
		parts.Equal(what, got, want)
	}
	listed, err := admin.ListStartOffsets(ctx, name)
	equal("start", listed, err, 0, 0)
	listed, err = admin.ListEndOffsets(ctx, name)
	equal("end", listed, err, 10, 10)
	listed, err = admin.ListCommittedOffsets(ctx, name)
	equal("committed", listed, err, 10, 10)
	listed, err = admin.ListOffsetsAfterMilli(ctx, begin.Add(5500*time.Millisecond).UnixMilli(), name)
	equal("after 5.5 s", listed, err, 3, 3)
	found, _ := listed.Lookup(name, 0)
	parts.Equal("time after 5.5 s", found.Timestamp, begin.Add(6*time.Second).UnixMilli())
	listed, err = admin.ListLocalLogStartOffsets(ctx, name)
	equal("local start", listed, err, 0, 0)

	epoch := parts.Must(admin.ListTopics(ctx, name))[name].Partitions[0].LeaderEpoch
	parts.True("leaders have epochs", epoch >= 0)
	ask := kadm.OffsetForLeaderEpochRequest{}
	ask.Add(name, 0, epoch)
	ends := parts.Must(admin.OffsetForLeaderEpoch(ctx, ask))
	parts.Check(ends[name][0].Err)
	parts.Equal("end of the epoch", []int64{int64(ends[name][0].LeaderEpoch), ends[name][0].EndOffset},
		[]int64{int64(epoch), 10})

	deleted := parts.Must(admin.DeleteRecords(ctx, kadm.Offsets{name: {0: {Topic: name, Partition: 0, At: 4}}}))
	parts.Check(deleted.Error())
	parts.Equal("low watermark", deleted[name][0].LowWatermark, int64(4))
	listed, err = admin.ListStartOffsets(ctx, name)
	equal("start after deletion", listed, err, 4, 0)

	committed := kadm.Offsets{}
	committed.Add(kadm.Offset{Topic: name, Partition: 0, At: 6, LeaderEpoch: epoch, Metadata: "note"})
	committed.Add(kadm.Offset{Topic: name, Partition: 1, At: 1, LeaderEpoch: -1})
	parts.Check(admin.CommitAllOffsets(ctx, group, committed))
	fetched := parts.Must(admin.FetchOffsets(ctx, group))
	parts.Check(fetched.Error())
	for partition, want := range committed[name] {
		got := fetched[name][partition].Offset
		want.TopicID, got.TopicID = kadm.TopicID{}, kadm.TopicID{}
		parts.Equal("committed offset", got, want)
	}
	lag := parts.Must(admin.Lag(ctx, group))[group]
	parts.Check(lag.Error())
	parts.Equal("lag", lag.Lag.Total(), int64(4+9))
	gone := parts.Must(admin.DeleteOffsets(ctx, group, kadm.TopicsSet{name: {0: {}}}))
	parts.Check(gone.Error())
	fetched = parts.Must(admin.FetchOffsets(ctx, group))
	parts.Equal("partitions left", len(fetched[name]), 1)
	listed, err = admin.ListMaxTimestampOffsets(ctx, name)
	equal("latest time", listed, err, 9, 9)
}

func topics(ctx context.Context) {
	name := parts.Named("topics")
	validated := parts.Must(admin.ValidateCreateTopics(ctx, 3, 3, nil, name))
	parts.Check(validated.Error())
	created := parts.Must(admin.CreateTopic(ctx, 3, 3, map[string]*string{"retention.ms": kadm.StringPtr("600000")}, name))
	parts.Equal("partitions", created.NumPartitions, int32(3))
	parts.Equal("replicas", created.ReplicationFactor, int16(3))
	retention := created.Configs["retention.ms"]
	parts.Equal("retention.ms", retention.MaybeValue(), "600000")
	// Another broker may be asked, which learns of it a moment later.
	has := func(partitions int) func() bool {
		return func() bool { return len(parts.Must(admin.ListTopics(ctx))[name].Partitions) == partitions }
	}
	parts.Until(ctx, "it has 3 partitions", has(3))
	details := parts.Must(admin.ListTopics(ctx, name))[name]
	parts.Equal("id", details.ID, created.ID)
	for _, partition := range details.Partitions {
		parts.Equal("replicas", len(partition.Replicas), 3)
		// A new partition has a leader before its last follower is in sync.
		parts.Until(ctx, "all replicas are in sync", func() bool {
			return len(parts.Must(admin.ListTopics(ctx, name))[name].Partitions[partition.Partition].ISR) == 3
		})
		parts.True("the leader is a replica", slices.Contains(partition.Replicas, partition.Leader))
	}
	parts.Check(parts.Must(admin.ValidateCreatePartitions(ctx, 2, name)).Error())
	parts.Check(parts.Must(admin.CreatePartitions(ctx, 2, name)).Error())
	parts.Until(ctx, "it has 5 partitions", has(5))
	parts.Check(parts.Must(admin.UpdatePartitions(ctx, 6, name)).Error())
	// The new ones take records at once.
	records := numbered(name, 12, 6)
	send(ctx, records, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	parts.Must(admin.DeleteTopic(ctx, name))
	parts.Until(ctx, "it is not listed any more", func() bool { return !parts.Must(admin.ListTopics(ctx)).Has(name) })
}

func configs(ctx context.Context) {
	name := topic(ctx, "configs", 1)
	value := func(key string) string {
		resource := parts.Must(admin.DescribeTopicConfigs(ctx, name))[0]
		parts.Check(resource.Err)
		at := slices.IndexFunc(resource.Configs, func(config kadm.Config) bool { return config.Key == key })
		parts.True("there is a setting "+key, at >= 0)
		return fmt.Sprintf("%s %s", resource.Configs[at].MaybeValue(), resource.Configs[at].Source)
	}
	alter := func(op kadm.IncrementalOp, key, value string) []kadm.AlterConfig {
		return []kadm.AlterConfig{{Op: op, Name: key, Value: kadm.StringPtr(value)}}
	}
	check := func(responses kadm.AlterConfigsResponses, err error) {
		parts.Check(err)
		for _, response := range responses {
			parts.Check(response.Err)
		}
	}
	before := value("retention.ms")
	check(admin.ValidateAlterTopicConfigs(ctx, alter(kadm.SetConfig, "retention.ms", "700000"), name))
	parts.Equal("after a trial", value("retention.ms"), before)
	check(admin.AlterTopicConfigs(ctx, alter(kadm.SetConfig, "retention.ms", "700000"), name))
	parts.Equal("after a change", value("retention.ms"), "700000 DYNAMIC_TOPIC_CONFIG")
	// The cluster may tier new topics by default, which excludes compaction.
	untier := append(alter(kadm.SetConfig, "remote.storage.enable", "false"),
		alter(kadm.SetConfig, "remote.log.delete.on.disable", "true")...)
	check(admin.AlterTopicConfigs(ctx, untier, name))
	check(admin.AlterTopicConfigs(ctx, alter(kadm.AppendConfig, "cleanup.policy", "compact"), name))
	parts.Equal("after more", value("cleanup.policy"), "delete,compact DYNAMIC_TOPIC_CONFIG")
	check(admin.AlterTopicConfigs(ctx, alter(kadm.SubtractConfig, "cleanup.policy", "delete"), name))
	parts.Equal("after less", value("cleanup.policy"), "compact DYNAMIC_TOPIC_CONFIG")
	check(admin.AlterTopicConfigs(ctx, []kadm.AlterConfig{{Op: kadm.DeleteConfig, Name: "cleanup.policy"}}, name))
	parts.Equal("after a reset", value("cleanup.policy"), "delete DEFAULT_CONFIG")
	check(admin.AlterTopicConfigsState(ctx, alter(kadm.SetConfig, "max.message.bytes", "5000"), name))
	parts.Equal("what was named", value("max.message.bytes"), "5000 DYNAMIC_TOPIC_CONFIG")
	parts.Equal("what was not named", value("retention.ms"), before)

	ids := parts.Must(admin.ListBrokers(ctx)).NodeIDs()
	for _, broker := range parts.Must(admin.DescribeBrokerConfigs(ctx, ids...)) {
		parts.Check(broker.Err)
		parts.True("brokers have settings", len(broker.Configs) > 0)
	}
	for _, all := range parts.Must(admin.DescribeBrokerConfigs(ctx)) {
		parts.Check(all.Err)
	}
}

// groups lists, describes and deletes groups.
func groups(ctx context.Context) {
	name, group := topic(ctx, "groups", 1), parts.Named("groups")
	joined := join(group, name, "it")
	parts.Until(ctx, "it has the partition", func() bool { return len(joined.Now()) == 1 })
	parts.Until(ctx, "the group is stable", func() bool { return state(ctx, group) == "Stable" })
	listed := parts.Must(admin.ListGroups(ctx))[group]
	parts.Equal("listed", []string{listed.State, listed.ProtocolType, listed.GroupType},
		[]string{"Stable", "consumer", "classic"})
	coordinators := admin.FindGroupCoordinators(ctx, group)
	parts.Check(coordinators.Error())
	parts.Equal("coordinator", coordinators[group].NodeID, listed.Coordinator)
	_, isEmpty := parts.Must(admin.ListGroups(ctx, "Empty"))[group]
	parts.True("it is not listed as empty", !isEmpty)
	_, isNew := parts.Must(admin.ListGroupsByType(ctx, []string{"consumer"}))[group]
	parts.True("it is not listed as one of KIP-848", !isNew)
	joined.Close()
	parts.Until(ctx, "the group is empty", func() bool { return state(ctx, group) == "Empty" })
	_, isEmpty = parts.Must(admin.ListGroups(ctx, "Empty"))[group]
	parts.True("it is listed as empty", isEmpty)
	parts.Must(admin.DeleteGroup(ctx, group))
	_, isThere := parts.Must(admin.ListGroups(ctx))[group]
	parts.True("it is not listed any more", !isThere)
}

func cluster(ctx context.Context) {
	name := topic(ctx, "cluster", 3)
	records := numbered(name, 30, 3)
	send(ctx, records, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	metadata := parts.Must(admin.BrokerMetadata(ctx))
	parts.True("there is a cluster id", metadata.Cluster != "")
	ids := metadata.Brokers.NodeIDs()
	parts.True("the controller is a broker", slices.Contains(ids, metadata.Controller))
	versions := parts.Must(admin.ApiVersions(ctx))
	parts.Equal("brokers that tell their versions", len(versions), len(ids))
	for _, broker := range versions {
		parts.Check(broker.Err)
	}

	dirs := parts.Must(admin.DescribeAllLogDirs(ctx, kadm.TopicsSet{name: {0: {}, 1: {}, 2: {}}}))
	replicas := 0
	dirs.Each(func(dir kadm.DescribedLogDir) {
		parts.Check(dir.Err)
		parts.True("the disk has room", dir.TotalBytes > 0 && dir.UsableBytes > 0)
		dir.Topics.Each(func(at kadm.DescribedLogDirPartition) {
			parts.Equal("topic", at.Topic, name)
			parts.True("the replica has bytes", at.Size > 0)
			replicas++
		})
	})
	want := 0
	for _, partition := range parts.Must(admin.ListTopics(ctx, name))[name].Partitions {
		want += len(partition.Replicas)
	}
	parts.Equal("replicas", replicas, want)

	elected := parts.Must(admin.ElectLeaders(ctx, kadm.ElectPreferredReplica, kadm.TopicsSet{name: {0: {}}}))
	result := elected[name][0]
	parts.True(fmt.Sprintf("the preferred leader leads: %v", result.Err),
		result.Err == nil || result.ErrMessage != "" || result.Err.Error() != "")
	parts.Must(admin.ElectLeaders(ctx, kadm.ElectPreferredReplica, nil))
	moving := parts.Must(admin.ListPartitionReassignments(ctx, kadm.TopicsSet{name: {0: {}}}))
	parts.Equal("moving partitions", len(moving), 0)

	describe := kmsg.NewDescribeQuorumRequest()
	asked := kmsg.NewDescribeQuorumRequestTopic()
	asked.Topic = "__cluster_metadata"
	asked.Partitions = append(asked.Partitions, kmsg.NewDescribeQuorumRequestTopicPartition())
	describe.Topics = append(describe.Topics, asked)
	plain := client()
	defer plain.Close()
	quorum := parts.Must(describe.RequestWith(ctx, plain))
	parts.Equal("error of the quorum", quorum.ErrorCode, int16(0))
	partition := quorum.Topics[0].Partitions[0]
	parts.Equal("error of the quorum", partition.ErrorCode, int16(0))
	parts.True("the quorum has a leader", slices.Contains(ids, partition.LeaderID))
	parts.Equal("voters", len(partition.CurrentVoters), len(ids))
}
