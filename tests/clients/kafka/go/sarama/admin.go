package main

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	"kafka-clients/parts"

	"github.com/IBM/sarama"
)

// offsets asks where logs begin and end, and where times are, and stores how far a group is.
func offsets(ctx context.Context) {
	admin, config := administer(ctx), config()
	name, group := topic(admin, "offsets", 2), parts.Named("offsets")
	config.Producer.Partitioner = sarama.NewManualPartitioner
	begin := time.Now().Add(-time.Hour).Truncate(time.Millisecond)
	send(config, numbered(name, 20, 2, begin))
	client := connect(ctx, config)
	at := func(time int64) int64 { return parts.Must(client.GetOffset(name, 0, time)) }
	parts.Equal("the oldest", at(sarama.OffsetOldest), int64(0))
	parts.Equal("the newest", at(sarama.OffsetNewest), int64(10))
	parts.Equal("after 5.5 s", at(begin.Add(5500*time.Millisecond).UnixMilli()), int64(3))
	parts.Equal("after all", at(time.Now().UnixMilli()), int64(-1))
	listed := parts.Must(admin.ListOffsets(map[string]map[int32]int64{name: {0: sarama.OffsetNewest, 1: sarama.OffsetOldest}}, nil))
	parts.Equal("listed", []int64{listed[name][0].Offset, listed[name][1].Offset}, []int64{10, 0})

	parts.Check(admin.DeleteRecords(name, map[int32]int64{0: 4}))
	parts.Equal("the oldest after deletion", at(sarama.OffsetOldest), int64(4))

	committed := map[string]map[int32]sarama.OffsetAndMetadata{
		name: {0: {Offset: 6, LeaderEpoch: -1, Metadata: "note"}, 1: {Offset: 1, LeaderEpoch: -1}},
	}
	answer := parts.Must(admin.AlterConsumerGroupOffsets(group, committed, nil))
	parts.Equal("errors", answer.Errors[name], map[int32]sarama.KError{0: sarama.ErrNoError, 1: sarama.ErrNoError})
	for _, asked := range []map[string][]int32{{name: {0, 1}}, nil} {
		fetched := parts.Must(admin.ListConsumerGroupOffsets(group, asked))
		block := fetched.GetBlock(name, 0)
		parts.True("there is an offset", block != nil)
		parts.Equal("committed", []any{block.Offset, block.Metadata}, []any{int64(6), "note"})
	}
	parts.Check(admin.DeleteConsumerGroupOffset(group, name, 0))
	fetched := parts.Must(admin.ListConsumerGroupOffsets(group, map[string][]int32{name: {0, 1}}))
	parts.Equal("committed after deletion", []int64{fetched.GetBlock(name, 0).Offset, fetched.GetBlock(name, 1).Offset},
		[]int64{-1, 1})
}

func topics(ctx context.Context) {
	admin := administer(ctx)
	name, retention := parts.Named("topics"), "600000"
	detail := &sarama.TopicDetail{
		NumPartitions: 3, ReplicationFactor: 3, ConfigEntries: map[string]*string{"retention.ms": &retention},
	}
	parts.Check(admin.CreateTopic(name, detail, true))
	parts.Check(admin.CreateTopic(name, detail, false))
	var listed sarama.TopicDetail
	// Another broker may be asked, which learns of it a moment later.
	parts.Until(ctx, "it is listed", func() (isThere bool) {
		listed, isThere = parts.Must(admin.ListTopics())[name]
		return isThere
	})
	parts.Equal("listed", []int{int(listed.NumPartitions), int(listed.ReplicationFactor)}, []int{3, 3})
	parts.True("what was set is listed", listed.ConfigEntries["retention.ms"] != nil)
	parts.Equal("retention.ms", *listed.ConfigEntries["retention.ms"], "600000")
	parts.Check(admin.CreatePartitions(name, 5, nil, false))
	parts.Until(ctx, "it has 5 partitions", func() bool {
		described := parts.Must(admin.DescribeTopics([]string{name}))[0]
		return described.Err == sarama.ErrNoError && len(described.Partitions) == 5
	})
	parts.Check(admin.DeleteTopic(name))
	parts.Until(ctx, "it is not listed any more", func() bool {
		_, isThere := parts.Must(admin.ListTopics())[name]
		return !isThere
	})
}

func configs(ctx context.Context) {
	admin := administer(ctx)
	name := topic(admin, "configs", 1)
	value := func(key string) string {
		entries := parts.Must(admin.DescribeConfig(sarama.ConfigResource{Type: sarama.TopicResource, Name: name}))
		at := slices.IndexFunc(entries, func(entry sarama.ConfigEntry) bool { return entry.Name == key })
		parts.True("there is a setting "+key, at >= 0)
		return entries[at].Value + " " + entries[at].Source.String()
	}
	text := func(text string) *string { return &text }
	before := value("retention.ms")
	parts.Check(admin.IncrementalAlterConfig(sarama.TopicResource, name, map[string]sarama.IncrementalAlterConfigsEntry{
		"retention.ms": {Operation: sarama.IncrementalAlterConfigsOperationSet, Value: text("700000")},
	}, false))
	parts.Equal("after a change", value("retention.ms"), "700000 Topic")
	// AlterConfigs resets all other settings, which a tiered topic refuses without the second one.
	replaced := map[string]*string{"max.message.bytes": text("5000"), "remote.log.delete.on.disable": text("true")}
	parts.Check(admin.AlterConfig(sarama.TopicResource, name, replaced, false))
	parts.Equal("what was named", value("max.message.bytes"), "5000 Topic")
	parts.Equal("what was not named", value("retention.ms"), before)
	brokers, _, err := admin.DescribeCluster()
	parts.Check(err)
	for _, broker := range brokers {
		resource := sarama.ConfigResource{Type: sarama.BrokerResource, Name: strconv.Itoa(int(broker.ID()))}
		parts.True("brokers have settings", len(parts.Must(admin.DescribeConfig(resource))) > 0)
	}
}

// groups lists and deletes groups.
func groups(ctx context.Context) {
	admin := administer(ctx)
	name, group := topic(admin, "groups", 1), parts.Named("groups")
	joined := join(group, name, "it", plain)
	parts.Until(ctx, "it has the partition", func() bool { return len(joined.Now()) == 1 })
	parts.Equal("listed", parts.Must(admin.ListConsumerGroups())[group], "consumer")
	parts.Equal("deleting a group that has a member", admin.DeleteConsumerGroup(group), error(sarama.ErrNonEmptyGroup))
	joined.leave()
	parts.Check(admin.DeleteConsumerGroup(group))
	_, isThere := parts.Must(admin.ListConsumerGroups())[group]
	parts.True("it is not listed any more", !isThere)
}

func cluster(ctx context.Context) {
	admin, config := administer(ctx), config()
	name := topic(admin, "cluster", 1)
	send(config, numbered(name, 10, 1, time.Now()))
	brokers, controller, err := admin.DescribeCluster()
	parts.Check(err)
	ids := make([]int32, len(brokers))
	for i, broker := range brokers {
		ids[i] = broker.ID()
	}
	parts.True("the controller is a broker", slices.Contains(ids, controller))
	size := int64(0)
	for _, dirs := range parts.Must(admin.DescribeLogDirs(ids)) {
		for _, dir := range dirs {
			parts.Equal("error", dir.ErrorCode, sarama.ErrNoError)
			for _, topic := range dir.Topics {
				if topic.Topic == name {
					size += topic.Partitions[0].Size
				}
			}
		}
	}
	parts.True("the topic has bytes", size > 0)
	moving := parts.Must(admin.ListPartitionReassignments(name, []int32{0}))
	parts.Equal("moving partitions", len(moving[name]), 0)
	elected := parts.Must(admin.ElectLeaders(sarama.PreferredElection, map[string][]int32{name: {0}}))
	code := elected[name][0].ErrorCode
	parts.True("the preferred leader leads: "+code.Error(), code == sarama.ErrNoError || code == sarama.ErrElectionNotNeeded)
}

// wrongs does what cannot be done, and is told why.
func wrongs(ctx context.Context) {
	admin, config := administer(ctx), config()
	name, nowhere := topic(admin, "errors", 1), parts.Named("nowhere")
	is := func(what string, err, want error) {
		if !errors.Is(err, want) {
			parts.Fail("%s: %v, not %v", what, err, want)
		}
	}
	detail := func(partitions int32, replicas int16) *sarama.TopicDetail {
		return &sarama.TopicDetail{NumPartitions: partitions, ReplicationFactor: replicas}
	}
	is("a topic that is there", admin.CreateTopic(name, detail(1, -1), false), sarama.ErrTopicAlreadyExists)
	is("a wrong name", admin.CreateTopic("no spaces", detail(1, -1), false), sarama.ErrInvalidTopic)
	is("no partitions", admin.CreateTopic(nowhere, detail(0, -1), false), sarama.ErrInvalidPartitions)
	is("too many replicas", admin.CreateTopic(nowhere, detail(1, 99), false), sarama.ErrInvalidReplicationFactor)
	is("deleting an unknown topic", admin.DeleteTopic(nowhere), sarama.ErrUnknownTopicOrPartition)
	is("too few partitions", admin.CreatePartitions(name, 1, nil, false), sarama.ErrInvalidPartitions)
	is("deleting an unknown group", admin.DeleteConsumerGroup(nowhere), sarama.ErrGroupIDNotFound)
	is("deleting records that are not there", admin.DeleteRecords(name, map[int32]int64{0: 1000}), sarama.ErrOffsetOutOfRange)
	is("describing an unknown topic", parts.Must(admin.DescribeTopics([]string{nowhere}))[0].Err,
		sarama.ErrUnknownTopicOrPartition)

	config.Producer.MaxMessageBytes = 3 << 20
	config.Producer.Retry.Max, config.Metadata.Retry.Max = 1, 1
	producer := parts.Must(sarama.NewSyncProducer([]string{parts.Server()}, config))
	defer producer.Close()
	produce := func(topic string, bytes int) error {
		_, _, err := producer.SendMessage(&sarama.ProducerMessage{Topic: topic, Value: sarama.ByteEncoder(make([]byte, bytes))})
		return err
	}
	is("producing to an unknown topic", produce(nowhere, 1), sarama.ErrUnknownTopicOrPartition)
	is("a large record", produce(name, 2<<20), sarama.ErrMessageSizeTooLarge)
	parts.Check(produce(name, 1))
}
