package main

import (
	"fmt"
	"strings"

	"kafka-clients/parts"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func apiVersions(s *Server) {
	names := Fields{"ClientSoftwareName": "differential", "ClientSoftwareVersion": "1"}
	for _, version := range []int16{0, 3, 4} {
		s.AskIn(version, "what is served", kmsg.ApiVersions, names)
	}
	s.AskIn(99, "a version to come", kmsg.ApiVersions, names)
	s.AskIn(3, "no name", kmsg.ApiVersions, Fields{"ClientSoftwareVersion": "1"})
	s.AskIn(3, "a wrong name", kmsg.ApiVersions, Fields{"ClientSoftwareName": "-a b-", "ClientSoftwareVersion": "1"})
	s.AskIn(99, "another API in a version to come", kmsg.Metadata, Fields{})
	s.AskIn(0, "a version of the past", kmsg.Fetch, Fields{})
}

func metadata(s *Server) {
	s.topic("metadata", 2)
	id := s.id("metadata")
	const api = kmsg.Metadata
	for version := int16(0); version <= 13; version++ {
		s.AskIn(version, "a topic", api, Fields{"Topics": Fields{"Topic": "metadata"}})
		s.AskIn(version, "no topic", api, Fields{"Topics": []Fields{}})
		if version >= 4 {
			s.AskIn(version, "an unknown topic", api, Fields{"Topics": Fields{"Topic": nowhere}, "AllowAutoTopicCreation": false})
		}
	}
	s.Ask("all topics", api, Fields{})
	s.Ask("operations", api, Fields{"Topics": Fields{"Topic": "metadata"}, "IncludeTopicAuthorizedOperations": true})
	s.AskIn(8, "operations of the cluster", api, Fields{"Topics": []Fields{}, "IncludeClusterAuthorizedOperations": true})
	s.Ask("an unknown topic and its operations", api,
		Fields{"Topics": Fields{"Topic": nowhere}, "AllowAutoTopicCreation": false, "IncludeTopicAuthorizedOperations": true})
	for _, wrong := range wrongNames {
		what, name := wrong[0], wrong[1]
		s.Ask(what, api, Fields{"Topics": Fields{"Topic": name}, "AllowAutoTopicCreation": false})
		s.Ask(what+" to be made", api, Fields{"Topics": Fields{"Topic": name}, "AllowAutoTopicCreation": true})
	}
	s.Ask("by id", api, Fields{"Topics": Fields{"TopicID": id}})
	s.Ask("an unknown id", api, Fields{"Topics": Fields{"TopicID": [16]byte{1}}})
	s.Ask("neither name nor id", api, Fields{"Topics": Fields{}})
	s.Ask("a name and an id", api, Fields{"Topics": Fields{"Topic": "metadata", "TopicID": id}})
	s.AskIn(11, "an id in version 11", api, Fields{"Topics": Fields{"TopicID": id}})
	s.Ask("twice", api, Fields{"Topics": []Fields{{"Topic": "metadata"}, {"Topic": "metadata"}}})
	s.Ask("a known one and an unknown one", api,
		Fields{"Topics": []Fields{{"Topic": "metadata"}, {"Topic": nowhere}}, "AllowAutoTopicCreation": false})

	s.Look(api, Fields{"Topics": Fields{"Topic": "asked-for"}, "AllowAutoTopicCreation": true})
	s.led("asked-for", 1)
	s.Ask("a topic that was only asked for", api, Fields{"Topics": Fields{"Topic": "asked-for"}})

	const partitions = kmsg.DescribeTopicPartitions
	s.Ask("partitions", partitions, Fields{"Topics": Fields{"Topic": "metadata"}})
	s.Ask("the first partition", partitions, Fields{"Topics": Fields{"Topic": "metadata"}, "ResponsePartitionLimit": 1})
	s.Ask("the next partition", partitions,
		Fields{"Topics": Fields{"Topic": "metadata"}, "Cursor": Fields{"Topic": "metadata", "Partition": 1}})
	s.Ask("partitions of an unknown topic", partitions, Fields{"Topics": Fields{"Topic": nowhere}})
	s.Ask("partitions of a wrong name", partitions, Fields{"Topics": Fields{"Topic": "a b"}})
}

// wrongNames are names that no topic can have.
var wrongNames = [][2]string{
	{"a name with a space", "a b"},
	{"a name of a dot", "."},
	{"an empty name", ""},
	{"a long name", strings.Repeat("a", 250)},
}

func createTopics(s *Server) {
	s.topic("exists", 1)
	s.topic("with.dot", 1)
	create := func(what string, topic Fields) {
		all := Fields{"Topic": "made", "NumPartitions": 1, "ReplicationFactor": 1}
		for name, value := range topic {
			all[name] = value
		}
		s.Ask(what, kmsg.CreateTopics, Fields{"TimeoutMillis": 30000, "Topics": all})
	}
	create("no partitions", Fields{"NumPartitions": 0})
	create("partitions below none", Fields{"NumPartitions": -2})
	create("no replicas", Fields{"ReplicationFactor": 0})
	create("replicas below none", Fields{"ReplicationFactor": -2})
	create("more replicas than nodes", Fields{"ReplicationFactor": 3})
	create("an even number of replicas", Fields{"ReplicationFactor": 2})
	create("far too many replicas", Fields{"ReplicationFactor": 99})
	create("neither partitions nor replicas", Fields{"NumPartitions": 0, "ReplicationFactor": 0})
	for _, wrong := range wrongNames {
		what, name := wrong[0], wrong[1]
		create(what, Fields{"Topic": name})
	}
	create("a name that is there", Fields{"Topic": "exists"})
	create("a name that is there, but for a dot", Fields{"Topic": "with_dot"})
	create("a name that is there, with no partitions", Fields{"Topic": "exists", "NumPartitions": 0})
	setting := func(name string, value any) Fields {
		return Fields{"Configs": Fields{"Name": name, "Value": value}}
	}
	create("an unknown setting", setting("no.such.thing", "1"))
	create("a setting that is not a number", setting("retention.ms", "soon"))
	create("a setting out of range", setting("retention.ms", "-5"))
	create("a setting without a value", setting("retention.ms", nil))
	create("a setting that is no choice", setting("cleanup.policy", "burn"))
	for _, one := range theirDefaults {
		create("the setting "+one[0], Fields{"Topic": "with-" + one[0], "Configs": Fields{"Name": one[0], "Value": one[1]}})
	}
	for i, one := range otherValues {
		create(fmt.Sprintf("the value %s=%q", one[0], one[1]),
			Fields{"Topic": fmt.Sprint("value-", i), "Configs": Fields{"Name": one[0], "Value": one[1]}})
	}
	create("a minimum lag above the maximum", Fields{"Configs": []Fields{
		{"Name": "min.compaction.lag.ms", "Value": "2"}, {"Name": "max.compaction.lag.ms", "Value": "1"},
	}})
	assign := func(what string, partitions ...Fields) {
		create("assigned "+what, Fields{"NumPartitions": -1, "ReplicationFactor": -1, "ReplicaAssignment": partitions})
	}
	assign("to no node", Fields{"Partition": 0})
	assign("to a node twice", Fields{"Partition": 0, "Replicas": []int32{1, 1, 1}})
	assign("with a gap", Fields{"Partition": 0, "Replicas": 1}, Fields{"Partition": 2, "Replicas": 1})
	assign("with a partition twice", Fields{"Partition": 0, "Replicas": 1}, Fields{"Partition": 0, "Replicas": 1})
	create("assigned to an unknown node", Fields{
		"NumPartitions": -1, "ReplicationFactor": -1, "ReplicaAssignment": Fields{"Partition": 0, "Replicas": 77},
	})
	create("assigned, and with a number", Fields{"ReplicaAssignment": Fields{"Partition": 0, "Replicas": 1}})
	create("assigned", Fields{
		"Topic": "assigned", "NumPartitions": -1, "ReplicationFactor": -1,
		"ReplicaAssignment": Fields{"Partition": 0, "Replicas": 1},
	})
	one := Fields{"Topic": "twice", "NumPartitions": 1, "ReplicationFactor": 1}
	s.Ask("a name twice", kmsg.CreateTopics, Fields{"Topics": []Fields{one, one}})
	s.Ask("no topics", kmsg.CreateTopics, Fields{})
	s.Ask("only to see", kmsg.CreateTopics, Fields{"ValidateOnly": true, "Topics": one})
	s.Ask("only to see one that is there", kmsg.CreateTopics, Fields{"ValidateOnly": true, "Topics": Fields{
		"Topic": "exists", "NumPartitions": 1, "ReplicationFactor": 1,
	}})
	s.Ask("after only seeing", kmsg.Metadata, Fields{"Topics": Fields{"Topic": "twice"}, "AllowAutoTopicCreation": false})
	create("with the defaults", Fields{"Topic": "defaults", "NumPartitions": -1, "ReplicationFactor": -1})
	create("with settings", Fields{"Topic": "settings", "NumPartitions": 3, "Configs": []Fields{
		{"Name": "retention.ms", "Value": "60000"}, {"Name": "cleanup.policy", "Value": "compact,delete"},
	}})
	s.Ask("a good one and a wrong one", kmsg.CreateTopics, Fields{"Topics": []Fields{
		{"Topic": "good", "NumPartitions": 1, "ReplicationFactor": 1}, {"Topic": "wrong", "NumPartitions": 0, "ReplicationFactor": 1},
	}})
}

// theirDefaults are the settings that Kafka's topics have, but for those that a broker has to allow.
var theirDefaults = [][2]string{
	{"cleanup.policy", "delete"}, {"compression.gzip.level", "-1"}, {"compression.lz4.level", "9"}, {"compression.type", "producer"},
	{"compression.zstd.level", "3"}, {"delete.retention.ms", "86400000"}, {"file.delete.delay.ms", "60000"},
	{"flush.messages", "9223372036854775807"}, {"flush.ms", "9223372036854775807"},
	{"follower.replication.throttled.replicas", ""}, {"index.interval.bytes", "4096"},
	{"leader.replication.throttled.replicas", ""}, {"local.retention.bytes", "-2"}, {"local.retention.ms", "-2"},
	{"max.compaction.lag.ms", "9223372036854775807"}, {"max.message.bytes", "1048588"},
	{"message.timestamp.after.max.ms", "3600000"},
	{"message.timestamp.before.max.ms", "9223372036854775807"}, {"message.timestamp.type", "CreateTime"},
	{"min.cleanable.dirty.ratio", "0.5"}, {"min.compaction.lag.ms", "0"}, {"min.insync.replicas", "1"}, {"preallocate", "false"},
	{"remote.log.copy.disable", "false"}, {"remote.log.delete.on.disable", "false"},
	{"remote.storage.enable", "false"}, {"retention.bytes", "-1"}, {"retention.ms", "604800000"}, {"segment.bytes", "1073741824"},
	{"segment.index.bytes", "10485760"}, {"segment.jitter.ms", "0"}, {"segment.ms", "604800000"},
	{"unclean.leader.election.enable", "false"},
}

// otherValues are unusual spellings and values at the bounds of settings, both valid and invalid.
var otherValues = [][2]string{
	{"cleanup.policy", "compact, delete"}, {"cleanup.policy", ""}, {"cleanup.policy", "compact,compact"},
	{"cleanup.policy", "compact,"}, {"cleanup.policy", "Compact"}, {"compression.type", " gzip "}, {"compression.type", "GZIP"},
	{"flush.messages", "2000000000"}, {"flush.ms", "0"}, {"flush.ms", "12345678"}, {"flush.ms", "-1"},
	{"leader.replication.throttled.replicas", "0:1, 1:1"}, {"leader.replication.throttled.replicas", "x"},
	{"local.retention.bytes", "1000"}, {"local.retention.bytes", "-3"}, {"local.retention.ms", "-1"}, {"local.retention.ms", "-3"},
	{"local.retention.ms", "1000"}, {"max.compaction.lag.ms", "100"}, {"max.compaction.lag.ms", "0"},
	{"max.message.bytes", "0"}, {"max.message.bytes", "33554432"}, {"max.message.bytes", "33554433"},
	{"min.cleanable.dirty.ratio", "0.25d"}, {"min.compaction.lag.ms", "60000"}, {"min.insync.replicas", "6"},
	{"preallocate", "TRUE"}, {"preallocate", "yes"}, {"remote.log.copy.disable", "true"}, {"remote.storage.enable", "true"},
	{"retention.bytes", "-5"}, {"retention.ms", " 1000"}, {"retention.ms", "+007"}, {"segment.bytes", "2147483647"},
	{"segment.bytes", "2147483648"}, {"unclean.leader.election.enable", "False"}, {"unclean.leader.election.enable", "true"},
}

func createPartitions(s *Server) {
	s.topic("grows", 2)
	grow := func(what string, topic Fields) {
		all := Fields{"Topic": "grows"}
		for name, value := range topic {
			all[name] = value
		}
		s.Ask(what, kmsg.CreatePartitions, Fields{"TimeoutMillis": 30000, "Topics": all})
	}
	grow("fewer", Fields{"Count": 1})
	grow("as many", Fields{"Count": 2})
	grow("none", Fields{"Count": 0})
	grow("below none", Fields{"Count": -1})
	grow("an unknown topic", Fields{"Topic": nowhere, "Count": 3})
	grow("a wrong name", Fields{"Topic": "a b", "Count": 3})
	grow("assigned to an unknown node", Fields{"Count": 3, "Assignment": Fields{"Replicas": 77}})
	grow("assigned too few", Fields{"Count": 4, "Assignment": Fields{"Replicas": 1}})
	one := Fields{"Topic": "grows", "Count": 5}
	s.Ask("twice", kmsg.CreatePartitions, Fields{"Topics": []Fields{one, one}})
	s.Ask("only to see", kmsg.CreatePartitions, Fields{"ValidateOnly": true, "Topics": one})
	s.Ask("after only seeing", kmsg.Metadata, Fields{"Topics": Fields{"Topic": "grows"}})
	grow("more", Fields{"Count": 6})
	s.led("grows", 6)
	grow("assigned", Fields{"Count": 7, "Assignment": Fields{"Replicas": 1}})
	s.led("grows", 7)
}

func deleteTopics(s *Server) {
	s.topic("deleted", 1)
	s.topic("deleted-by-id", 1)
	s.topic("deleted-by-old", 1)
	s.topic("deleted-twice", 1)
	id := s.id("deleted-by-id")
	remove := func(what string, topics any) {
		s.Ask(what, kmsg.DeleteTopics, Fields{"TimeoutMillis": 30000, "Topics": topics})
	}
	remove("an unknown one", Fields{"Topic": nowhere})
	remove("an unknown id", Fields{"TopicID": [16]byte{1}})
	remove("a wrong name", Fields{"Topic": "a b"})
	remove("neither name nor id", Fields{})
	remove("both name and id", Fields{"Topic": "deleted-by-id", "TopicID": id})
	remove("a name twice", []Fields{{"Topic": "deleted-twice"}, {"Topic": "deleted-twice"}})
	remove("none", []Fields{})
	s.AskIn(5, "an unknown one in version 5", kmsg.DeleteTopics, Fields{"TimeoutMillis": 30000, "TopicNames": nowhere})
	remove("by name", Fields{"Topic": "deleted"})
	remove("by id", Fields{"TopicID": id})
	s.AskIn(5, "in version 5", kmsg.DeleteTopics, Fields{"TimeoutMillis": 30000, "TopicNames": "deleted-by-old"})
	for _, name := range []string{"deleted", "deleted-by-id", "deleted-by-old"} {
		parts.Until(s.ctx, name+" is gone", func() bool { return s.described(name).ErrorCode != 0 })
	}
	remove("once more", Fields{"Topic": "deleted"})
	s.topic("deleted", 2)
	s.Ask("made again", kmsg.Metadata, Fields{"Topics": Fields{"Topic": "deleted"}})
}
