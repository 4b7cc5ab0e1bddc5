package main

import (
	"fmt"
	"maps"
	"slices"

	"kafka-clients/parts"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The acknowledgement types.
const (
	accept  int8 = 1
	release int8 = 2
	reject  int8 = 3
	renew   int8 = 4
)

const (
	// shareMember is a member id in the form that Kafka requires: a UUID in base64.
	shareMember      = "AAAAAAAAQACAAAAAAAAAAQ"
	otherShareMember = "AAAAAAAAQACAAAAAAAAAAg"
	// recordsWaitMillis is the wait of a fetch that must return records. The other fetches wait for emptyWaitMillis.
	recordsWaitMillis = 20000
	emptyWaitMillis   = 100
)

// shareConsumer is a member of a share group that reads the first partition of the topic with the group's name.
type shareConsumer struct {
	*Server
	name, member string
	memberEpoch  int32
	sessionEpoch int32
}

// shareGroup creates a topic, and a group that reads it from its first record. It returns the group's only member.
// Settings are names and values.
func (s *Server) shareGroup(name string, settings ...string) *shareConsumer {
	s.topic(name, 1)
	// No lock may end by itself during a step.
	s.configureGroup(name, append(settings, "share.auto.offset.reset", "earliest", "share.record.lock.duration.ms", "60000")...)
	c := &shareConsumer{Server: s, name: name, member: shareMember}
	c.join()
	return c
}

// configureGroup changes settings, and waits until the server reports them.
func (s *Server) configureGroup(name string, settings ...string) {
	for pair := range slices.Chunk(settings, 2) {
		resource := Fields{"ResourceType": kmsg.ConfigResourceTypeGroupConfig, "ResourceName": name}
		altered := s.Look(kmsg.IncrementalAlterConfigs, Fields{
			"Resources": merged(resource, Fields{"Configs": Fields{"Name": pair[0], "Value": pair[1]}}),
		}).(*kmsg.IncrementalAlterConfigsResponse)
		parts.Equal("the error of setting "+pair[0], altered.Resources[0].ErrorCode, int16(0))
		parts.Until(s.ctx, pair[0]+" is set", func() bool {
			described := s.Look(kmsg.DescribeConfigs, Fields{"Resources": merged(resource, Fields{"ConfigNames": pair[0]})})
			configs := described.(*kmsg.DescribeConfigsResponse).Resources[0].Configs
			return len(configs) == 1 && *configs[0].Value == pair[1]
		})
	}
}

func merged(fields, more Fields) Fields {
	all := maps.Clone(fields)
	maps.Copy(all, more)
	return all
}

func (c *shareConsumer) heartbeat(more Fields) Fields {
	return merged(Fields{"GroupID": c.name, "MemberID": c.member, "MemberEpoch": c.memberEpoch}, more)
}

// join sends heartbeats until the member has its partition. Kafka assigns it only after it has stored the group's state.
func (c *shareConsumer) join() {
	parts.Until(c.ctx, "the member has a partition", func() bool {
		request := c.heartbeat(Fields{"SubscribedTopicNames": c.name})
		response := c.Look(kmsg.ShareGroupHeartbeat, request).(*kmsg.ShareGroupHeartbeatResponse)
		if response.ErrorCode == 0 {
			c.memberEpoch = response.MemberEpoch
		}
		return response.Assignment != nil && len(response.Assignment.TopicPartitions) > 0
	})
}

// acknowledged is one decision on a range of offsets, or one for each of them.
func acknowledged(first, last int64, types ...int8) Fields {
	return Fields{"FirstOffset": first, "LastOffset": last, "AcknowledgeTypes": types}
}

func (c *shareConsumer) partition(index int, batches ...Fields) Fields {
	return Fields{"TopicID": c.id(c.name), "Partitions": Fields{"Partition": index, "AcknowledgementBatches": batches}}
}

// inSession returns the next request of the session.
func (c *shareConsumer) inSession(more Fields) Fields {
	fields := Fields{"GroupID": c.name, "MemberID": c.member, "ShareSessionEpoch": c.sessionEpoch, "Topics": c.partition(0)}
	c.sessionEpoch++
	return merged(fields, more)
}

func (c *shareConsumer) fetchRequest(more Fields) Fields {
	limits := Fields{"MaxWaitMillis": emptyWaitMillis, "MinBytes": 1, "MaxBytes": 1 << 20, "MaxRecords": 100, "BatchSize": 100}
	return c.inSession(merged(limits, more))
}

// fetch compares a response. Only the acquired records count, because a server may send others with them.
func (c *shareConsumer) fetch(what string, more Fields) {
	response := c.Look(kmsg.ShareFetch, c.fetchRequest(more)).(*kmsg.ShareFetchResponse)
	for _, topic := range response.Topics {
		for i := range topic.Partitions {
			topic.Partitions[i].Records = acquiredValues(topic.Partitions[i])
		}
	}
	c.told.answer(what, response)
}

// receive is a fetch that waits for records.
func (c *shareConsumer) receive(what string, more Fields) {
	c.fetch(what, merged(Fields{"MaxWaitMillis": recordsWaitMillis}, more))
}

func acquiredValues(partition kmsg.ShareFetchResponseTopicPartition) []byte {
	var values []byte
	for _, batch := range batches(partition.Records) {
		for rest := batch.Records; len(rest) > 0; {
			length, lengthBytes := kbin.Varint(rest)
			record := kmsg.NewRecord()
			parts.Check(record.ReadFrom(rest))
			rest = rest[lengthBytes+int(length):]
			offset := batch.FirstOffset + int64(record.OffsetDelta)
			for _, acquired := range partition.AcquiredRecords {
				if acquired.FirstOffset <= offset && offset <= acquired.LastOffset {
					values = fmt.Appendf(values, "%d=%s ", offset, record.Value)
				}
			}
		}
	}
	return values
}

func (c *shareConsumer) acknowledge(what string, batches ...Fields) {
	c.Ask(what, kmsg.ShareAcknowledge, c.inSession(Fields{"Topics": c.partition(0, batches...)}))
}

func offsetsOf(group, topic string) Fields {
	return Fields{"Groups": Fields{"GroupID": group, "Topics": Fields{"Topic": topic, "Partitions": 0}}}
}

// awaitStart waits until the group's start offset is stored, which Kafka may do after its response.
func (c *shareConsumer) awaitStart(offset int64) {
	parts.Until(c.ctx, fmt.Sprint("the group starts at ", offset), func() bool {
		described := c.Look(kmsg.DescribeShareGroupOffsets, offsetsOf(c.name, c.name))
		topics := described.(*kmsg.DescribeShareGroupOffsetsResponse).Groups[0].Topics
		return len(topics) == 1 && topics[0].Partitions[0].StartOffset == offset
	})
}

func shareMembers(s *Server) {
	c := s.shareGroup("sharing")
	beat := func(what string, more Fields) { s.Ask(what, kmsg.ShareGroupHeartbeat, c.heartbeat(more)) }
	describe := func(what, group string) { s.Ask(what, kmsg.ShareGroupDescribe, Fields{"GroupIDs": group}) }
	joining := Fields{"MemberEpoch": 0, "SubscribedTopicNames": c.name}
	beat("living", nil)
	describe("described", c.name)
	describe("an unknown group described", "unknown")
	s.Ask("listed", kmsg.ListGroups, Fields{"TypesFilter": "share"})
	s.Ask("described as a consumer group", kmsg.ConsumerGroupDescribe, Fields{"Groups": c.name})
	s.Ask("described as a classic group", kmsg.DescribeGroups, Fields{"Groups": c.name})
	s.Ask("a consumer joins", kmsg.ConsumerGroupHeartbeat, Fields{
		"Group": c.name, "MemberID": otherShareMember, "RebalanceTimeoutMillis": sessionMillis,
		"SubscribedTopicNames": c.name, "Topics": []Fields{},
	})
	beat("an unknown group", Fields{"GroupID": "unknown"})
	beat("no group", merged(joining, Fields{"GroupID": ""}))
	beat("no member", merged(joining, Fields{"MemberID": ""}))
	beat("no topics", Fields{"MemberID": otherShareMember, "MemberEpoch": 0})
	beat("an epoch below all", Fields{"MemberEpoch": -2})
	beat("an epoch to come", Fields{"MemberEpoch": c.memberEpoch + 10})
	beat("an unknown member", Fields{"MemberID": otherShareMember})
	beat("an unknown member leaves", Fields{"MemberID": otherShareMember, "MemberEpoch": -1})
	s.Ask("deleted with a member", kmsg.DeleteGroups, Fields{"Groups": c.name})
	beat("leaving", Fields{"MemberEpoch": -1})
	describe("described without members", c.name)
	s.Ask("deleted", kmsg.DeleteGroups, Fields{"Groups": c.name})
	describe("described after its deletion", c.name)
}

func shareSessions(s *Server) {
	c := s.shareGroup("sessions")
	s.append(c.name, batch(nil, "a", "b"))
	// A rejected request does not advance the session.
	rejected := func(what string, api kmsg.Key, fields Fields) {
		s.Ask(what, api, fields)
		c.sessionEpoch--
	}
	both := func(what string, more Fields) {
		rejected("fetching "+what, kmsg.ShareFetch, c.fetchRequest(more))
		rejected("acknowledging "+what, kmsg.ShareAcknowledge, c.inSession(more))
	}
	both("without a session", Fields{"ShareSessionEpoch": 1})
	both("to close no session", Fields{"ShareSessionEpoch": -1})
	both("as the first request", Fields{"Topics": c.partition(0, acknowledged(0, 0, accept))})
	both("without a group", Fields{"GroupID": nil})
	both("without a member", Fields{"MemberID": ""})
	c.receive("opening", nil)
	both("in an epoch to come", Fields{"ShareSessionEpoch": 7})
	c.fetch("while all records are locked", nil)
	s.Ask("closing", kmsg.ShareAcknowledge, c.inSession(Fields{
		"ShareSessionEpoch": -1, "Topics": c.partition(0, acknowledged(0, 0, accept)),
	}))
	both("after the end", nil)
	c.sessionEpoch = 0
	c.receive("what the closed session held", nil)
	c.fetch("an unknown partition", Fields{"Topics": c.partition(7)})
	c.sessionEpoch = 0
	c.fetch("an unknown topic", Fields{"Topics": Fields{"TopicID": [16]byte{1}, "Partitions": Fields{"Partition": 0}}})
}

func shareRecords(s *Server) {
	c := s.shareGroup("delivered", "share.delivery.count.limit", "3")
	s.append(c.name, batch(nil, "a", "b", "c", "d"))
	c.receive("the first delivery", nil)
	c.acknowledge("an unknown type", acknowledged(0, 0, 9))
	c.acknowledge("no type", acknowledged(0, 0))
	c.acknowledge("too few types", acknowledged(0, 2, accept, accept))
	c.acknowledge("a reversed range", acknowledged(1, 0, accept))
	c.acknowledge("descending ranges", acknowledged(1, 1, accept), acknowledged(0, 0, accept))
	c.acknowledge("beyond the end", acknowledged(9, 9, accept))
	c.acknowledge("an undeclared renewal", acknowledged(0, 0, renew))
	s.Ask("a renewal", kmsg.ShareAcknowledge, c.inSession(Fields{
		"IsRenewAck": true, "Topics": c.partition(0, acknowledged(0, 3, renew)),
	}))

	other := &shareConsumer{Server: s, name: c.name, member: otherShareMember}
	other.fetch("another member", nil)
	other.acknowledge("the records of another member", acknowledged(0, 0, accept))

	c.acknowledge("one decision each", acknowledged(0, 3, accept, release, reject, accept))
	c.acknowledge("a finished record below the start", acknowledged(0, 0, accept))
	c.acknowledge("a released record", acknowledged(1, 1, accept))
	c.acknowledge("a rejected record", acknowledged(2, 2, accept))
	c.acknowledge("a finished record above the start", acknowledged(3, 3, accept))
	c.receive("the second delivery", nil)
	c.acknowledge("the second release", acknowledged(1, 1, release))
	c.receive("the last delivery", nil)
	c.acknowledge("the last release", acknowledged(1, 1, release))
	c.fetch("after the last delivery", nil)

	s.append(c.name, batch(nil, "e", "f", "g", "h"))
	c.receive("a strict limit", Fields{"MaxRecords": 2, "BatchSize": 2, "ShareAcquireMode": 1})
	c.receive("with acknowledgements", Fields{"Topics": c.partition(0, acknowledged(4, 5, accept))})
	s.append(c.name, batch(nil, "i", "j", "k"))
	c.receive("a limit within a batch", Fields{"MaxRecords": 2, "BatchSize": 2})
}

// shareRetries releases a whole batch until it is close to the delivery limit.
func shareRetries(s *Server) {
	c := s.shareGroup("retried", "share.delivery.count.limit", "5")
	s.append(c.name, batch(nil, "a", "b", "c", "d", "e", "f", "g", "h"))
	for delivery := 1; delivery <= 3; delivery++ {
		c.receive(fmt.Sprint("delivery ", delivery), nil)
		c.acknowledge(fmt.Sprint("release ", delivery), acknowledged(0, 7, release))
	}
	c.receive("delivery 4", nil)
}

func shareOffsets(s *Server) {
	c := s.shareGroup("progress")
	s.topic("unshared", 1)
	describe := func(what string, fields Fields) { s.Ask(what, kmsg.DescribeShareGroupOffsets, fields) }
	alter := func(what, group, topic string, partition int) {
		s.Ask(what, kmsg.AlterShareGroupOffsets, Fields{"GroupID": group, "Topics": Fields{
			"Topic": topic, "Partitions": Fields{"Partition": partition, "StartOffset": 1},
		}})
	}
	remove := func(what, group, topic string) {
		s.Ask(what, kmsg.DeleteShareGroupOffsets, Fields{"GroupID": group, "Topics": Fields{"Topic": topic}})
	}
	all := Fields{"Groups": Fields{"GroupID": c.name}}
	describe("before the first fetch", offsetsOf(c.name, c.name))
	describe("of an unknown group", offsetsOf("unknown", c.name))
	describe("of an unknown topic", offsetsOf(c.name, nowhere))
	describe("of a topic that it does not read", offsetsOf(c.name, "unshared"))

	s.append(c.name, batch(nil, "a", "b", "c", "d"))
	c.receive("fetching", nil)
	c.acknowledge("accepting the first two", acknowledged(0, 1, accept))
	// Kafka stores the new start offset only with the next change.
	c.acknowledge("accepting the last", acknowledged(3, 3, accept))
	c.awaitStart(2)
	describe("with one record left", offsetsOf(c.name, c.name))
	describe("of all topics", all)
	alter("altering with a member", c.name, c.name, 0)
	remove("deleting with a member", c.name, c.name)

	s.Look(kmsg.ShareAcknowledge, c.inSession(Fields{"ShareSessionEpoch": -1, "Topics": c.partition(0, acknowledged(2, 2, accept))}))
	s.Look(kmsg.ShareGroupHeartbeat, c.heartbeat(Fields{"MemberEpoch": -1}))
	alter("altering an unknown topic", c.name, nowhere, 0)
	alter("altering an unknown partition", c.name, c.name, 7)
	alter("altering", c.name, c.name, 0)
	c.awaitStart(1)
	describe("after altering", all)
	alter("altering a new group", "altered", c.name, 0)
	remove("deleting of an unknown group", "unknown", c.name)
	remove("deleting an unknown topic", c.name, nowhere)
	remove("deleting a topic that it does not read", c.name, "unshared")
	remove("deleting", c.name, c.name)
	describe("after deleting", all)
}
