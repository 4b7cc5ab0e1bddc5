package main

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	"kafka-clients/parts"

	"github.com/segmentio/kafka-go"
)

// offsets asks where logs begin and end, and where times are, and stores how far a group is.
func offsets(ctx context.Context) {
	name, group := topic(ctx, "offsets", 1), parts.Named("offsets")
	begin := time.Now().Add(-time.Hour).Truncate(time.Millisecond)
	send(ctx, writer(name), numbered(10, begin))
	listed := parts.Must(client.ListOffsets(ctx, &kafka.ListOffsetsRequest{Topics: map[string][]kafka.OffsetRequest{
		name: {kafka.FirstOffsetOf(0), kafka.LastOffsetOf(0), kafka.TimeOffsetOf(0, begin.Add(5500*time.Millisecond))},
	}}))
	partition := listed.Topics[name][0]
	parts.Check(partition.Error)
	parts.Equal("ends", []int64{partition.FirstOffset, partition.LastOffset}, []int64{0, 10})
	_, isThere := partition.Offsets[6]
	parts.True("6 is the first after 5.5 s", isThere)

	committed := parts.Must(client.OffsetCommit(ctx, &kafka.OffsetCommitRequest{
		GroupID: group, GenerationID: -1,
		Topics: map[string][]kafka.OffsetCommit{name: {{Partition: 0, Offset: 6, Metadata: "note"}}},
	}))
	parts.Check(committed.Topics[name][0].Error)
	fetch := func() kafka.OffsetFetchPartition {
		fetched := parts.Must(client.OffsetFetch(ctx, &kafka.OffsetFetchRequest{
			GroupID: group, Topics: map[string][]int{name: {0}},
		}))
		parts.Check(fetched.Error)
		return fetched.Topics[name][0]
	}
	parts.Equal("committed", fetch(), kafka.OffsetFetchPartition{Partition: 0, CommittedOffset: 6, Metadata: "note"})
	deleted := parts.Must(client.OffsetDelete(ctx, &kafka.OffsetDeleteRequest{
		GroupID: group, Topics: map[string][]int{name: {0}},
	}))
	parts.Check(deleted.Error)
	parts.Check(deleted.Topics[name][0].Error)
	parts.Equal("committed after deletion", fetch().CommittedOffset, int64(-1))
}

func describeTopic(ctx context.Context, name string) kafka.Topic {
	return parts.Must(client.Metadata(ctx, &kafka.MetadataRequest{Topics: []string{name}})).Topics[0]
}

func topics(ctx context.Context) {
	name := parts.Named("topics")
	create := &kafka.CreateTopicsRequest{Topics: []kafka.TopicConfig{{
		Topic: name, NumPartitions: 3, ReplicationFactor: 3,
		ConfigEntries: []kafka.ConfigEntry{{ConfigName: "retention.ms", ConfigValue: "600000"}},
	}}}
	parts.Check(parts.Must(client.CreateTopics(ctx, create)).Errors[name])
	// Another broker may be asked, which learns of it a moment later.
	has := func(partitions int) func() bool {
		return func() bool { return len(describeTopic(ctx, name).Partitions) == partitions }
	}
	parts.Until(ctx, "it has 3 partitions", has(3))
	parts.Equal("replicas", len(describeTopic(ctx, name).Partitions[0].Replicas), 3)
	grown := parts.Must(client.CreatePartitions(ctx, &kafka.CreatePartitionsRequest{
		Topics: []kafka.TopicPartitionsConfig{{Name: name, Count: 5}},
	}))
	parts.Check(grown.Errors[name])
	parts.Until(ctx, "it has 5 partitions", has(5))
	deleted := parts.Must(client.DeleteTopics(ctx, &kafka.DeleteTopicsRequest{Topics: []string{name}}))
	parts.Check(deleted.Errors[name])
	parts.Until(ctx, "it is unknown", func() bool {
		return errors.Is(describeTopic(ctx, name).Error, kafka.UnknownTopicOrPartition)
	})
}

func configs(ctx context.Context) {
	name := topic(ctx, "configs", 1)
	value := func(key string) string {
		described := parts.Must(client.DescribeConfigs(ctx, &kafka.DescribeConfigsRequest{
			Resources: []kafka.DescribeConfigRequestResource{{
				ResourceType: kafka.ResourceTypeTopic, ResourceName: name, ConfigNames: []string{key},
			}},
		})).Resources[0]
		parts.Check(described.Error)
		parts.Equal("settings", len(described.ConfigEntries), 1)
		return described.ConfigEntries[0].ConfigValue
	}
	before := value("retention.ms")
	altered := parts.Must(client.IncrementalAlterConfigs(ctx, &kafka.IncrementalAlterConfigsRequest{
		Resources: []kafka.IncrementalAlterConfigsRequestResource{{
			ResourceType: kafka.ResourceTypeTopic, ResourceName: name,
			Configs: []kafka.IncrementalAlterConfigsRequestConfig{{
				Name: "retention.ms", Value: "700000", ConfigOperation: kafka.ConfigOperationSet,
			}},
		}},
	}))
	parts.Check(altered.Resources[0].Error)
	parts.Equal("after a change", value("retention.ms"), "700000")
	replaced := parts.Must(client.AlterConfigs(ctx, &kafka.AlterConfigsRequest{
		Resources: []kafka.AlterConfigRequestResource{{
			ResourceType: kafka.ResourceTypeTopic, ResourceName: name,
			// AlterConfigs resets all other settings, which a tiered topic refuses without the second one.
			Configs: []kafka.AlterConfigRequestConfig{{Name: "max.message.bytes", Value: "5000"}, {Name: "remote.log.delete.on.disable", Value: "true"}},
		}},
	}))
	for _, err := range replaced.Errors {
		parts.Check(err)
	}
	parts.Equal("what was named", value("max.message.bytes"), "5000")
	parts.Equal("what was not named", value("retention.ms"), before)
}

// groups lists and deletes groups.
func groups(ctx context.Context) {
	name, group := topic(ctx, "groups", 1), parts.Named("groups")
	joined := join(group, name, "it")
	parts.Until(ctx, "it has the partition", func() bool { return len(joined.Now()) == 1 })
	isListed := func() bool {
		listed := parts.Must(client.ListGroups(ctx, &kafka.ListGroupsRequest{}))
		parts.Check(listed.Error)
		return slices.ContainsFunc(listed.Groups, func(listed kafka.ListGroupsResponseGroup) bool {
			return listed.GroupID == group && listed.ProtocolType == "consumer"
		})
	}
	parts.True("it is listed", isListed())
	remove := func() error {
		return parts.Must(client.DeleteGroups(ctx, &kafka.DeleteGroupsRequest{GroupIDs: []string{group}})).Errors[group]
	}
	parts.Equal("deleting a group that has a member", remove(), error(kafka.NonEmptyGroup))
	parts.Check(joined.Close())
	parts.Check(remove())
	parts.True("it is not listed any more", !isListed())
}

func cluster(ctx context.Context) {
	name := topic(ctx, "cluster", 1)
	metadata := parts.Must(client.Metadata(ctx, &kafka.MetadataRequest{}))
	parts.True("there is a cluster id", metadata.ClusterID != "")
	parts.True("there are brokers", len(metadata.Brokers) > 0)
	parts.True("the topic is there", slices.ContainsFunc(metadata.Topics, func(topic kafka.Topic) bool {
		return topic.Name == name
	}))
	for _, broker := range metadata.Brokers {
		address := kafka.TCP(broker.Host + ":" + strconv.Itoa(broker.Port))
		parts.Check(parts.Must(client.ApiVersions(ctx, &kafka.ApiVersionsRequest{Addr: address})).Error)
	}
	elected := parts.Must(client.ElectLeaders(ctx, &kafka.ElectLeadersRequest{
		Topic: name, Partitions: []int{0}, Timeout: 10 * time.Second,
	}))
	parts.Check(elected.Error)
	err := elected.PartitionResults[0].Error
	parts.True("the preferred leader leads", err == nil || errors.Is(err, kafka.ElectionNotNeeded))
	moving := parts.Must(client.ListPartitionReassignments(ctx, &kafka.ListPartitionReassignmentsRequest{
		Topics:  map[string]kafka.ListPartitionReassignmentsRequestTopic{name: {PartitionIndexes: []int{0}}},
		Timeout: 10 * time.Second,
	}))
	parts.Check(moving.Error)
	parts.Equal("moving partitions", len(moving.Topics), 0)
	producer := parts.Must(client.InitProducerID(ctx, &kafka.InitProducerIDRequest{ProducerID: -1, ProducerEpoch: -1}))
	parts.Check(producer.Error)
	parts.Equal("epoch of a new producer", producer.Producer.ProducerEpoch, 0)
}

// wrongs does what cannot be done, and is told why.
func wrongs(ctx context.Context) {
	name, nowhere := topic(ctx, "errors", 1), parts.Named("nowhere")
	is := func(what string, err, want error) {
		if !errors.Is(err, want) {
			parts.Fail("%s: %v, not %v", what, err, want)
		}
	}
	create := func(name string, partitions, replicas int) error {
		return parts.Must(client.CreateTopics(ctx, &kafka.CreateTopicsRequest{
			Topics: []kafka.TopicConfig{{Topic: name, NumPartitions: partitions, ReplicationFactor: replicas}},
		})).Errors[name]
	}
	is("a topic that is there", create(name, 1, -1), kafka.TopicAlreadyExists)
	is("a wrong name", create("no spaces", 1, -1), kafka.InvalidTopic)
	is("no partitions", create(nowhere, 0, -1), kafka.InvalidPartitionNumber)
	is("too many replicas", create(nowhere, 1, 99), kafka.InvalidReplicationFactor)
	deleted := parts.Must(client.DeleteTopics(ctx, &kafka.DeleteTopicsRequest{Topics: []string{nowhere}}))
	is("deleting an unknown topic", deleted.Errors[nowhere], kafka.UnknownTopicOrPartition)

	unknown := writer(nowhere)
	unknown.MaxAttempts = 1
	defer unknown.Close()
	is("producing to an unknown topic", unknown.WriteMessages(ctx, kafka.Message{Value: []byte("v")}),
		kafka.UnknownTopicOrPartition)
	large := writer(name)
	large.MaxAttempts, large.BatchBytes = 1, 3<<20
	defer large.Close()
	err := large.WriteMessages(ctx, kafka.Message{Value: make([]byte, 2<<20)})
	if failed := (kafka.WriteErrors)(nil); errors.As(err, &failed) {
		err = failed[0]
	}
	is("a large record", err, kafka.MessageSizeTooLarge)
	parts.Check(large.WriteMessages(ctx, kafka.Message{Value: []byte("v")}))
	fetched := parts.Must(client.Fetch(ctx, &kafka.FetchRequest{Topic: name, Offset: 1000, MinBytes: 1, MaxBytes: 1000}))
	is("reading beyond the end", fetched.Error, kafka.OffsetOutOfRange)
}
