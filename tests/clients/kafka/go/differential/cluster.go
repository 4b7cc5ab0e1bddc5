package main

import (
	"kafka-clients/parts"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	ofTopic  = kmsg.ConfigResourceTypeTopic
	ofBroker = kmsg.ConfigResourceTypeBroker
)

// allRules asks for every access rule.
var allRules = Fields{"ResourceType": 1, "ResourcePatternType": 1, "Operation": 1, "PermissionType": 1}

// sharedSettings are those of topics that both have.
var sharedSettings = []string{
	"cleanup.policy", "compression.type", "retention.ms", "retention.bytes", "segment.bytes", "segment.ms", "max.message.bytes",
	"message.timestamp.type", "min.insync.replicas", "delete.retention.ms", "min.cleanable.dirty.ratio",
	"min.compaction.lag.ms", "max.compaction.lag.ms",
}

func describeConfigs(s *Server) {
	s.topic("described", 1, "retention.ms", "60000")
	describe := func(what string, resource Fields) {
		s.Ask(what, kmsg.DescribeConfigs, Fields{"Resources": resource})
	}
	for version := int16(1); version <= 4; version++ {
		s.AskIn(version, "a topic", kmsg.DescribeConfigs, Fields{"IncludeSynonyms": true, "Resources": Fields{
			"ResourceType": ofTopic, "ResourceName": "described", "ConfigNames": []string{"retention.ms", "max.message.bytes"},
		}})
	}
	describe("settings of a topic", Fields{"ResourceType": ofTopic, "ResourceName": "described", "ConfigNames": sharedSettings})
	describe("no settings", Fields{"ResourceType": ofTopic, "ResourceName": "described", "ConfigNames": []string{}})
	describe("an unknown setting", Fields{"ResourceType": ofTopic, "ResourceName": "described", "ConfigNames": "no.such.thing"})
	describe("an unknown topic", Fields{"ResourceType": ofTopic, "ResourceName": nowhere})
	describe("a wrong name", Fields{"ResourceType": ofTopic, "ResourceName": "a b"})
	describe("an empty name", Fields{"ResourceType": ofTopic, "ResourceName": ""})
	describe("an unknown type", Fields{"ResourceType": 77, "ResourceName": "described"})
	describe("this broker", Fields{"ResourceType": ofBroker, "ResourceName": "1", "ConfigNames": []string{
		"auto.create.topics.enable", "log.retention.ms", "message.max.bytes", "min.insync.replicas", "num.partitions",
		"compression.type", "log.cleanup.policy", "default.replication.factor", "node.id", "broker.rack",
		"log.cleaner.min.compaction.lag.ms", "log.cleaner.max.compaction.lag.ms",
	}})
	describe("another broker", Fields{"ResourceType": ofBroker, "ResourceName": "77"})
	describe("a broker that is no number", Fields{"ResourceType": ofBroker, "ResourceName": "first"})
	describe("all brokers", Fields{"ResourceType": ofBroker, "ResourceName": "", "ConfigNames": "message.max.bytes"})
	describe("a group", Fields{"ResourceType": kmsg.ConfigResourceTypeGroupConfig, "ResourceName": "a group"})
	describe("a group without a name", Fields{"ResourceType": kmsg.ConfigResourceTypeGroupConfig, "ResourceName": ""})
	list := func(what string, types ...int8) {
		s.Ask(what, kmsg.ListConfigResources, Fields{"ResourceTypes": types})
	}
	list("the list of brokers", int8(ofBroker))
	list("the list of topics", int8(ofTopic))
	list("the list of groups", int8(kmsg.ConfigResourceTypeGroupConfig))
	list("the list of an unknown type", 77)
	s.AskIn(0, "the list of client metrics", kmsg.ListConfigResources, Fields{})
	describe("a logger", Fields{"ResourceType": kmsg.ConfigResourceTypeBrokerLogger, "ResourceName": "1", "ConfigNames": "no.such"})
	describe("metrics of clients", Fields{"ResourceType": kmsg.ConfigResourceTypeClientMetrics, "ResourceName": "none"})
}

func alterConfigs(s *Server) {
	s.topic("altered", 1)
	alter := func(what string, resource Fields) {
		all := Fields{"ResourceType": ofTopic, "ResourceName": "altered"}
		for name, value := range resource {
			all[name] = value
		}
		s.Ask(what, kmsg.IncrementalAlterConfigs, Fields{"Resources": all})
	}
	change := func(op kmsg.IncrementalAlterConfigOp, name string, value any) Fields {
		return Fields{"Configs": Fields{"Op": op, "Name": name, "Value": value}}
	}
	const (
		to     = kmsg.IncrementalAlterConfigOpSet
		forget = kmsg.IncrementalAlterConfigOpDelete
		more   = kmsg.IncrementalAlterConfigOpAppend
		less   = kmsg.IncrementalAlterConfigOpSubtract
	)
	is := func(name, value string) {
		parts.Until(s.ctx, name+" is "+value, func() bool {
			described := s.Look(kmsg.DescribeConfigs, Fields{"Resources": Fields{
				"ResourceType": ofTopic, "ResourceName": "altered", "ConfigNames": name,
			}})
			return *described.(*kmsg.DescribeConfigsResponse).Resources[0].Configs[0].Value == value
		})
	}
	alter("an unknown setting", change(to, "no.such.thing", "1"))
	alter("a wrong value", change(to, "retention.ms", "soon"))
	alter("a value out of range", change(to, "max.message.bytes", "-1"))
	alter("no value", change(to, "retention.ms", nil))
	alter("an unknown operation", change(9, "retention.ms", "1"))
	alter("an unknown setting to its default", change(forget, "no.such.thing", nil))
	alter("a setting to its default that has it", change(forget, "retention.ms", nil))
	alter("one more of what is no list", change(more, "retention.ms", "1"))
	alter("no settings", Fields{})
	alter("an unknown topic", Fields{"ResourceName": nowhere, "Configs": Fields{"Name": "retention.ms", "Value": "1"}})
	alter("a wrong name", Fields{"ResourceName": "a b", "Configs": Fields{"Name": "retention.ms", "Value": "1"}})
	alter("an unknown type", Fields{"ResourceType": 77, "Configs": Fields{"Name": "retention.ms", "Value": "1"}})
	alter("an unknown broker", Fields{
		"ResourceType": ofBroker, "ResourceName": "77", "Configs": Fields{"Name": "message.max.bytes", "Value": "1000"},
	})
	alter("a setting twice", Fields{"Configs": []Fields{
		{"Name": "retention.ms", "Value": "1000"}, {"Name": "retention.ms", "Value": "2000"},
	}})
	alter("a setting", change(to, "retention.ms", "70000"))
	is("retention.ms", "70000")
	alter("one more of a list", change(more, "cleanup.policy", "compact"))
	is("cleanup.policy", "delete,compact")
	alter("one less of a list", change(less, "cleanup.policy", "delete"))
	is("cleanup.policy", "compact")
	alter("to the default", change(forget, "retention.ms", nil))
	is("retention.ms", "604800000")
	one := Fields{"ResourceType": ofTopic, "ResourceName": "altered", "Configs": Fields{"Name": "retention.ms", "Value": "80000"}}
	s.Ask("only to see", kmsg.IncrementalAlterConfigs, Fields{"ValidateOnly": true, "Resources": one})
	s.Ask("a resource twice", kmsg.IncrementalAlterConfigs, Fields{"Resources": []Fields{one, one}})
	s.Ask("all settings", kmsg.AlterConfigs, Fields{"Resources": one})
	is("cleanup.policy", "delete")
	is("retention.ms", "80000")
	s.Ask("all settings of an unknown topic", kmsg.AlterConfigs, Fields{"Resources": Fields{
		"ResourceType": ofTopic, "ResourceName": nowhere, "Configs": Fields{"Name": "retention.ms", "Value": "80000"},
	}})
	s.Ask("all settings, one unknown", kmsg.AlterConfigs, Fields{"Resources": Fields{
		"ResourceType": ofTopic, "ResourceName": "altered", "Configs": Fields{"Name": "no.such.thing", "Value": "80000"},
	}})
}

func cluster(s *Server) {
	s.topic("clustered", 2)
	s.Ask("brokers", kmsg.DescribeCluster, Fields{})
	s.Ask("brokers and operations", kmsg.DescribeCluster, Fields{"IncludeClusterAuthorizedOperations": true})
	s.Ask("controllers", kmsg.DescribeCluster, Fields{"EndpointType": 2})
	s.Ask("an unknown kind of endpoint", kmsg.DescribeCluster, Fields{"EndpointType": 9})

	s.Ask("all reassignments", kmsg.ListPartitionReassignments, Fields{"TimeoutMillis": 30000})
	s.Ask("reassignments of a topic", kmsg.ListPartitionReassignments,
		Fields{"TimeoutMillis": 30000, "Topics": Fields{"Topic": "clustered", "Partitions": 0}})
	s.Ask("reassignments of an unknown topic", kmsg.ListPartitionReassignments,
		Fields{"TimeoutMillis": 30000, "Topics": Fields{"Topic": nowhere, "Partitions": 0}})
	s.Ask("a reassignment", kmsg.AlterPartitionAssignments, Fields{"TimeoutMillis": 30000, "Topics": Fields{
		"Topic": "clustered", "Partitions": Fields{"Partition": 0, "Replicas": 77},
	}})

	elect := func(what string, topics any) {
		s.Ask(what, kmsg.ElectLeaders, Fields{"TimeoutMillis": 30000, "Topics": topics})
	}
	elect("a leader that leads", Fields{"Topic": "clustered", "Partitions": 0})
	elect("a leader of an unknown topic", Fields{"Topic": nowhere, "Partitions": 0})
	elect("a leader of an unknown partition", Fields{"Topic": "clustered", "Partitions": 9})
	elect("all leaders", nil)

	disks := func(what string, topics any) {
		s.Ask(what, kmsg.DescribeLogDirs, Fields{"Topics": topics})
	}
	disks("disks", Fields{"Topic": "clustered", "Partitions": []int32{0, 1}})
	disks("a disk with a partition", Fields{"Topic": "clustered", "Partitions": 1})
	disks("disks with an unknown topic", Fields{"Topic": nowhere, "Partitions": 0})

	ownDir := s.Look(kmsg.DescribeLogDirs, Fields{}).(*kmsg.DescribeLogDirsResponse).Dirs[0].Dir
	move := func(what, dir, topic string) {
		s.Ask(what, kmsg.AlterReplicaLogDirs, Fields{"Dirs": Fields{"Dir": dir, "Topics": Fields{"Topic": topic, "Partitions": 0}}})
	}
	move("a replica to its own disk", ownDir, "clustered")
	move("a replica to an unknown disk", "/no/such/disk", "clustered")
	move("an unknown replica to a disk", ownDir, nowhere)

	s.Ask("the quorum", kmsg.DescribeQuorum, Fields{"Topics": Fields{"Topic": "__cluster_metadata", "Partitions": Fields{}}})
	s.Ask("the quorum of a topic", kmsg.DescribeQuorum, Fields{"Topics": Fields{"Topic": "clustered", "Partitions": Fields{}}})
	s.Ask("access rules", kmsg.DescribeACLs, allRules)

	producers := func(what, topic string, partition int) {
		s.Ask(what, kmsg.DescribeProducers, Fields{"Topics": Fields{"Topic": topic, "Partitions": partition}})
	}
	producers("producers", "clustered", 0)
	producers("producers of an unknown partition", "clustered", 9)
	producers("producers of an unknown topic", nowhere, 0)
}
