package main

import (
	"time"

	"kafka-clients/parts"

	"github.com/twmb/franz-go/pkg/kmsg"
)

var steps = []Step{
	{"api_versions", apiVersions},
	{"metadata", metadata},
	{"create_topics", createTopics},
	{"create_partitions", createPartitions},
	{"delete_topics", deleteTopics},
	{"describe_configs", describeConfigs},
	{"alter_configs", alterConfigs},
	{"cluster", cluster},
	{"produce", produce},
	{"produce_wrong_batches", produceWrongBatches},
	{"produce_in_sequence", produceInSequence},
	{"fetch", fetch},
	{"compressed", compressed},
	{"fetch_sessions", fetchSessions},
	{"list_offsets", listOffsets},
	{"leader_epochs", leaderEpochs},
	{"delete_records", deleteRecords},
	{"producer_ids", producerIDs},
	{"find_coordinator", findCoordinator},
	{"join_group", joinGroup},
	{"unknown_members", unknownMembers},
	{"members", members},
	{"two_members", twoMembers},
	{"static_members", staticMembers},
	{"offsets", offsets},
	{"groups", groups},
	{"consumer_groups", consumerGroups},
	{"static_consumers", staticConsumers},
	{"old_members", oldMembers},
	{"old_tools", oldTools},
	{"explicit_transactions", explicitTransactions},
	{"implicit_transactions", implicitTransactions},
	{"fencing", fencing},
	{"list_transactions", listTransactions},
	{"share_members", shareMembers},
	{"share_sessions", shareSessions},
	{"share_records", shareRecords},
	{"share_retries", shareRetries},
	{"share_offsets", shareOffsets},
}

// nowhere is a topic that there never is.
const nowhere = "nowhere"

// began is about when the records were made; both servers get the same.
var began = time.Now().Add(-time.Minute).UnixMilli()

// topic makes a topic and waits until it can be used. Settings are names and values.
func (s *Server) topic(name string, partitions int, settings ...string) {
	configs := []Fields{}
	for i := 0; i < len(settings); i += 2 {
		configs = append(configs, Fields{"Name": settings[i], "Value": settings[i+1]})
	}
	made := s.Look(kmsg.CreateTopics, Fields{"TimeoutMillis": 30000, "Topics": Fields{
		"Topic": name, "NumPartitions": partitions, "ReplicationFactor": 1, "Configs": configs,
	}})
	parts.Equal("the error of "+name, made.(*kmsg.CreateTopicsResponse).Topics[0].ErrorCode, int16(0))
	s.led(name, partitions)
}

// led waits until all partitions of a topic have a leader.
func (s *Server) led(name string, partitions int) {
	parts.Until(s.ctx, "all partitions are led", func() bool {
		topic := s.described(name)
		for _, partition := range topic.Partitions {
			if partition.ErrorCode != 0 {
				return false
			}
		}
		// The one who leads may learn of it later than those who are asked for metadata.
		for partition := range topic.Partitions {
			ends := s.Look(kmsg.ListOffsets, listed(name, partition, latest)).(*kmsg.ListOffsetsResponse)
			if ends.Topics[0].Partitions[0].ErrorCode != 0 {
				return false
			}
		}
		return len(topic.Partitions) == partitions
	})
}

func (s *Server) described(name string) kmsg.MetadataResponseTopic {
	metadata := s.Look(kmsg.Metadata, Fields{"Topics": Fields{"Topic": name}, "AllowAutoTopicCreation": false})
	return metadata.(*kmsg.MetadataResponse).Topics[0]
}

func (s *Server) id(topic string) [16]byte {
	return s.described(topic).TopicID
}

func (s *Server) epoch(topic string) int32 {
	return s.described(topic).Partitions[0].LeaderEpoch
}
