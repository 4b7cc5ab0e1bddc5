package main

import (
	"fmt"
	"maps"
	"strings"

	"kafka-clients/parts"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	transactionMillis = 300000
	transactionalBit  = 1 << 4
	controlBit        = 1 << 5
)

// transactor is a transactional producer with a topic and a group that are named after its id.
type transactor struct {
	*Server
	name     string
	producer int64
	epoch    int16
}

func (s *Server) transactor(name string) transactor {
	s.topic(name, 2)
	s.transactionsReady()
	return transactor{Server: s, name: name}.initialized()
}

// transactionsReady waits until Kafka has created and loaded its transaction log.
func (s *Server) transactionsReady() {
	parts.Until(s.ctx, "transactions have a coordinator", func() bool {
		s.Look(kmsg.FindCoordinator, Fields{"CoordinatorType": 1, "CoordinatorKeys": "first"})
		return s.Look(kmsg.InitProducerID, initializing("first", nil)).(*kmsg.InitProducerIDResponse).ErrorCode == 0
	})
}

func initializing(id string, more Fields) Fields {
	fields := Fields{"TransactionalID": id, "TransactionTimeoutMillis": transactionMillis, "ProducerID": -1, "ProducerEpoch": -1}
	maps.Copy(fields, more)
	return fields
}

// initialized returns the successor of the producer, which fences it.
func (t transactor) initialized() transactor {
	parts.Until(t.ctx, "the producer is initialized", func() bool {
		made := t.Look(kmsg.InitProducerID, initializing(t.name, nil)).(*kmsg.InitProducerIDResponse)
		t.producer, t.epoch = made.ProducerID, made.ProducerEpoch
		return made.ErrorCode == 0
	})
	return t
}

func (t transactor) request(more Fields) Fields {
	fields := Fields{"TransactionalID": t.name, "ProducerID": t.producer, "ProducerEpoch": t.epoch}
	maps.Copy(fields, more)
	return fields
}

func (t transactor) add(version int16, what string, partitions ...int32) {
	t.AskIn(version, what, kmsg.AddPartitionsToTxn, t.request(Fields{"Topics": Fields{"Topic": t.name, "Partitions": partitions}}))
}

func (t transactor) addOffsets(version int16, what string) {
	t.AskIn(version, what, kmsg.AddOffsetsToTxn, t.request(Fields{"Group": t.name}))
}

func (t transactor) write(version int16, what string, sequence int32) {
	fields := produced(t.name, t.id(t.name), 0, batch(func(batch *kmsg.RecordBatch) {
		batch.Attributes = transactionalBit
		batch.ProducerID, batch.ProducerEpoch, batch.FirstSequence = t.producer, t.epoch, sequence
	}, "a"))
	fields["TransactionID"] = t.name
	t.AskIn(version, what, kmsg.Produce, fields)
}

func (t transactor) commitOffset(version int16, what string, offset int64, more Fields) {
	t.AskIn(version, what, kmsg.TxnOffsetCommit, t.request(committed(t.name, t.name, offset, more)))
}

// finish ends the transaction, waits for its markers, and returns the producer with its next epoch.
func (t transactor) finish(version int16, what string, commit bool) transactor {
	ended := t.AskIn(version, what, kmsg.EndTxn, t.request(Fields{"Commit": commit})).(*kmsg.EndTxnResponse)
	if version >= 5 && ended.ErrorCode == 0 {
		t.producer, t.epoch = ended.ProducerID, ended.ProducerEpoch
	}
	parts.Until(t.ctx, "the markers are written", func() bool {
		described := t.Look(kmsg.DescribeTransactions, Fields{"TransactionalIDs": t.name}).(*kmsg.DescribeTransactionsResponse)
		return !strings.HasPrefix(described.TransactionStates[0].State, "Prepare")
	})
	return t
}

// observe compares what consumers and operators see.
func (t transactor) observe(when string) {
	for isolation, name := range []string{"uncommitted", "committed"} {
		fetch, end := fetched(t.name, t.id(t.name), 0, 0), listed(t.name, 0, latest)
		fetch["IsolationLevel"], end["IsolationLevel"] = isolation, isolation
		t.Ask(fmt.Sprintf("%s records %s", name, when), kmsg.Fetch, fetch)
		t.Ask(fmt.Sprintf("%s end %s", name, when), kmsg.ListOffsets, end)
		t.Ask(fmt.Sprintf("%s offsets %s", name, when), kmsg.OffsetFetch, Fields{
			"RequireStable": isolation == 1,
			"Groups":        Fields{"Group": t.name, "Topics": Fields{"Topic": t.name, "Partitions": 0}},
		})
	}
	t.Ask("described "+when, kmsg.DescribeTransactions, Fields{"TransactionalIDs": t.name})
	t.Ask("producers "+when, kmsg.DescribeProducers, Fields{"Topics": Fields{"Topic": t.name, "Partitions": 0}})
}

// explicitTransactions uses every version of the protocol before KIP-890.
func explicitTransactions(s *Server) {
	t := s.transactor("explicit")
	t.observe("at first")
	t.finish(3, "committing nothing", true)
	t.finish(3, "aborting nothing", false)
	t.write(11, "writing without adding", 0)
	t.commitOffset(3, "an offset without adding", 1, nil)
	t.add(3, "adding an unknown partition", 0, 9)
	for version := int16(0); version <= 4; version++ {
		round, commit := fmt.Sprintf("in round %d", version), version%2 == 0
		t.add(min(version, 3), "adding "+round, 0, 1)
		t.write(11, "writing "+round, int32(version))
		t.addOffsets(version, "adding offsets")
		t.commitOffset(version, "an offset", int64(version)+1, nil)
		t.observe("while open " + round)
		t.finish(version, "ending", commit)
		t.finish(version, "ending again", commit)
		t.finish(version, "ending the other way", !commit)
		t.observe("after the end " + round)
	}
}

// implicitTransactions uses the protocol of KIP-890.
func implicitTransactions(s *Server) {
	t := s.transactor("implicit")
	t.finish(5, "committing nothing", true)
	t = t.finish(5, "aborting nothing", false)
	for _, commit := range []bool{true, false} {
		round := fmt.Sprintf("with commit=%t", commit)
		t.write(12, "writing "+round, 0)
		t.write(13, "writing again "+round, 0)
		t.commitOffset(5, "an offset "+round, int64(t.epoch), nil)
		t.commitOffset(5, "an offset of an unknown member "+round, 9, Fields{"MemberID": nobody, "Generation": 1})
		t.observe("while open " + round)
		next := t.finish(5, "ending "+round, commit)
		t.finish(5, "ending again "+round, commit)
		t.finish(5, "ending the other way "+round, !commit)
		t.write(12, "writing late "+round, 1)
		t = next
		t.observe("after the end " + round)
	}
}

func fencing(s *Server) {
	old := s.transactor("fencing")
	old.add(3, "adding", 0)
	old.write(11, "writing", 0)
	current := old.initialized()
	stranger := current
	stranger.producer += 1000
	for who, t := range map[string]transactor{"a fenced producer": old, "another producer": stranger} {
		for _, version := range []int16{1, 3} {
			t.add(version, who+" adds", 0)
			t.addOffsets(version, who+" adds offsets")
			t.finish(version, who+" commits", true)
		}
		t.finish(5, who+" commits", true)
		for _, version := range []int16{3, 4} {
			s.AskIn(version, who+" initializes", kmsg.InitProducerID, initializing(t.name, t.request(nil)))
		}
	}
	old.write(11, "a fenced producer writes", 1)
	old.write(12, "a fenced producer writes", 1)
	old.commitOffset(3, "a fenced producer commits an offset", 1, nil)
	for what, timeout := range map[string]int{"no timeout": 0, "a negative timeout": -1, "a long timeout": 1 << 30} {
		s.Ask(what, kmsg.InitProducerID, initializing("timeouts", Fields{"TransactionTimeoutMillis": timeout}))
	}
	s.Ask("an unknown id", kmsg.EndTxn, current.request(Fields{"TransactionalID": nobody}))
	s.Ask("describing an unknown id", kmsg.DescribeTransactions, Fields{"TransactionalIDs": nobody})
}

func listTransactions(s *Server) {
	idle, open := s.transactor("listed-idle"), s.transactor("listed-open")
	open.add(3, "adding", 0)
	for version := int16(0); version <= 2; version++ {
		s.AskIn(version, "by producer", kmsg.ListTransactions, Fields{"ProducerIDFilters": []int64{idle.producer, open.producer}})
	}
	for what, filter := range map[string]Fields{
		"by state":              {"StateFilters": "Ongoing"},
		"by an unknown state":   {"StateFilters": "Sleeping"},
		"by duration":           {"StateFilters": "Ongoing", "DurationFilterMillis": transactionMillis},
		"by pattern":            {"TransactionalIDPattern": "listed-.*"},
		"by a part of the id":   {"TransactionalIDPattern": "listed"},
		"by an invalid pattern": {"TransactionalIDPattern": "("},
	} {
		s.Ask(what, kmsg.ListTransactions, filter)
	}
	open.finish(3, "aborting", false)
}
