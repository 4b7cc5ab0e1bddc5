package main

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"strings"

	"kafka-clients/parts"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Offsets that are times: the latest one and so on, down to the last one in remote storage.
const (
	latest       = -1
	earliest     = -2
	latestTime   = -3
	earliestHere = -4
	latestRemote = -5
)

// record has a value, and a time one millisecond after the one before it.
func record(at int, value string) kmsg.Record {
	record := kmsg.Record{OffsetDelta: int32(at), TimestampDelta64: int64(at), Value: []byte(value)}
	record.Length = int32(len(record.AppendTo(nil)) - 1)
	return record
}

// batch has records with these values. What else it says can be changed before it gets its checksum.
func batch(change func(*kmsg.RecordBatch), values ...string) []byte {
	made := kmsg.RecordBatch{
		PartitionLeaderEpoch: -1, Magic: 2, ProducerID: -1, ProducerEpoch: -1, FirstSequence: -1,
		FirstTimestamp: began, MaxTimestamp: began + int64(max(0, len(values)-1)),
		LastOffsetDelta: int32(len(values) - 1), NumRecords: int32(len(values)),
	}
	for at, value := range values {
		record := record(at, value)
		made.Records = record.AppendTo(made.Records)
	}
	if change != nil {
		change(&made)
	}
	return sealed(made)
}

func sealed(batch kmsg.RecordBatch) []byte {
	const afterLength, afterChecksum = 12, 21
	made := batch.AppendTo(nil)
	binary.BigEndian.PutUint32(made[afterLength-4:], uint32(len(made)-afterLength))
	binary.BigEndian.PutUint32(made[afterChecksum-4:], crc32.Checksum(made[afterChecksum:], crc32.MakeTable(crc32.Castagnoli)))
	return made
}

// produced is a request with records for one partition.
func produced(topic string, id [16]byte, partition int, records []byte) Fields {
	return Fields{"Acks": -1, "TimeoutMillis": 30000, "Topics": Fields{
		"Topic": topic, "TopicID": id, "Partitions": Fields{"Partition": partition, "Records": records},
	}}
}

// send appends records that the step needs.
func (s *Server) append(topic string, records []byte) {
	answer := s.Look(kmsg.Produce, produced(topic, s.id(topic), 0, records)).(*kmsg.ProduceResponse)
	parts.Equal("the error of a produce", answer.Topics[0].Partitions[0].ErrorCode, int16(0))
}

func produce(s *Server) {
	s.topic("produced", 1)
	id := s.id("produced")
	const api = kmsg.Produce
	good := batch(nil, "a", "b", "c")
	for version := int16(3); version <= 13; version++ {
		s.AskIn(version, "three records", api, produced("produced", id, 0, good))
	}
	for _, acks := range []int16{1, 0, 2, -2} {
		with := produced("produced", id, 0, good)
		with["Acks"] = acks
		s.Ask(map[int16]string{1: "one acknowledges", 0: "none does", 2: "two do", -2: "fewer than none"}[acks], api, with)
	}
	unanswered := produced(nowhere, [16]byte{}, 0, good)
	unanswered["Acks"] = 0
	s.AskIn(12, "unacknowledged to an unknown topic", api, unanswered)
	for _, version := range []int16{7, 12} {
		s.AskIn(version, "an unknown topic", api, produced(nowhere, [16]byte{}, 0, good))
		s.AskIn(version, "a wrong name", api, produced("a b", [16]byte{}, 0, good))
	}
	s.AskIn(13, "an unknown id", api, produced("", [16]byte{1}, 0, good))
	s.AskIn(13, "no id", api, produced("", [16]byte{}, 0, good))
	s.Ask("an unknown partition", api, produced("produced", id, 9, good))
	s.Ask("a partition below 0", api, produced("produced", id, -1, good))
	s.Ask("no topics", api, Fields{"Acks": -1, "TimeoutMillis": 30000})
	transaction := produced("produced", id, 0, good)
	transaction["TransactionID"] = "a transaction"
	s.Ask("in a transaction without one", api, transaction)
	s.end("produced")
}

// end notes where a log ends.
func (s *Server) end(topic string) {
	s.Ask("the end of "+topic, kmsg.ListOffsets, listed(topic, 0, latest))
}

func produceWrongBatches(s *Server) {
	s.topic("wrong", 1)
	s.topic("compacted", 1, "cleanup.policy", "compact")
	s.topic("small", 1, "max.message.bytes", "1024")
	s.topic("stamped", 1, "message.timestamp.type", "LogAppendTime")
	id := s.id("wrong")
	send := func(what string, records []byte) {
		s.Ask(what, kmsg.Produce, produced("wrong", id, 0, records))
	}
	// Kafka does not answer null, so that is left out.
	send("nothing", []byte{})
	send("a batch of none", batch(nil))
	damaged := batch(nil, "a")
	damaged[len(damaged)-1] ^= 1
	send("a wrong checksum", damaged)
	send("a batch that is cut off", batch(nil, "a", "b")[:70])
	send("no batch", []byte(strings.Repeat("no batch", 20)))
	send("two batches", append(batch(nil, "a"), batch(nil, "b")...))
	send("a batch and a part of one", append(batch(nil, "a"), batch(nil, "b")[:20]...))
	with := func(what string, change func(*kmsg.RecordBatch)) { send(what, batch(change, "a", "b")) }
	with("an unknown form", func(batch *kmsg.RecordBatch) { batch.Magic = 3 })
	with("an old form", func(batch *kmsg.RecordBatch) { batch.Magic = 1 })
	with("more records than it has", func(batch *kmsg.RecordBatch) { batch.NumRecords = 3 })
	with("fewer records than it has", func(batch *kmsg.RecordBatch) { batch.NumRecords = 1 })
	with("a last offset too high", func(batch *kmsg.RecordBatch) { batch.LastOffsetDelta = 5 })
	with("a last offset below 0", func(batch *kmsg.RecordBatch) { batch.LastOffsetDelta = -1 })
	with("a first offset", func(batch *kmsg.RecordBatch) { batch.FirstOffset = 7 })
	with("an unknown compression", func(batch *kmsg.RecordBatch) { batch.Attributes = 7 })
	with("bytes that are not compressed so", func(batch *kmsg.RecordBatch) { batch.Attributes = 1 })
	with("the time of the server", func(batch *kmsg.RecordBatch) { batch.Attributes = 1 << 3 })
	with("a transaction", func(batch *kmsg.RecordBatch) { batch.Attributes = 1 << 4 })
	with("a control batch", func(batch *kmsg.RecordBatch) { batch.Attributes = 1 << 5 })
	with("a time far in the future", func(batch *kmsg.RecordBatch) {
		batch.FirstTimestamp += 1e10
		batch.MaxTimestamp += 1e10
	})
	with("a latest time that is not so", func(batch *kmsg.RecordBatch) { batch.MaxTimestamp += 1000 })
	with("no time", func(batch *kmsg.RecordBatch) { batch.FirstTimestamp, batch.MaxTimestamp = -1, -1 })
	with("an id and no sequence", func(batch *kmsg.RecordBatch) { batch.ProducerID, batch.ProducerEpoch = 1000, 0 })
	with("records that are none", func(batch *kmsg.RecordBatch) { batch.Records = []byte("no records") })
	s.end("wrong")

	s.Ask("without a key where the last of a key stays", kmsg.Produce,
		produced("compacted", s.id("compacted"), 0, batch(nil, "a")))
	s.Ask("compressed, without keys", kmsg.Produce, produced("compacted", s.id("compacted"), 0, batch(gzipped, "a", "b")))
	s.Ask("too large", kmsg.Produce, produced("small", s.id("small"), 0, batch(nil, strings.Repeat("a", 2000))))
	s.Ask("with the time of the server", kmsg.Produce, produced("stamped", s.id("stamped"), 0, batch(nil, "a")))
}

// producer waits for the id of a new one: the first ones take a while to come.
func (s *Server) producer() *kmsg.InitProducerIDResponse {
	var made *kmsg.InitProducerIDResponse
	parts.Until(s.ctx, "there are ids for producers", func() bool {
		made = s.Look(kmsg.InitProducerID, Fields{"ProducerID": -1, "ProducerEpoch": -1}).(*kmsg.InitProducerIDResponse)
		return made.ErrorCode == 0
	})
	return made
}

func produceInSequence(s *Server) {
	s.topic("sequence", 1)
	id := s.id("sequence")
	made := s.producer()
	send := func(what string, epoch, sequence int, values ...string) {
		records := batch(func(batch *kmsg.RecordBatch) {
			batch.ProducerID, batch.ProducerEpoch, batch.FirstSequence = made.ProducerID, int16(epoch), int32(sequence)
		}, values...)
		s.Ask(what, kmsg.Produce, produced("sequence", id, 0, records))
	}
	send("the first", 0, 0, "a", "b")
	send("the first again", 0, 0, "a", "b")
	send("the next", 0, 2, "c")
	send("the one before again", 0, 0, "a", "b")
	send("a part of one again", 0, 1, "b")
	send("a gap", 0, 5, "d")
	send("after the gap", 0, 3, "d")
	for at := range 6 {
		send(fmt.Sprintf("number %d of many", at), 0, 4+at, "e")
	}
	send("the first, too late", 0, 0, "a", "b")
	send("a new epoch that begins late", 1, 7, "f")
	send("a new epoch", 1, 0, "f")
	send("an old epoch", 0, 10, "g")
	send("the new epoch again", 1, 0, "f")
	send("an epoch below 0", -1, 1, "g")
	s.Ask("producers", kmsg.DescribeProducers, Fields{"Topics": Fields{"Topic": "sequence", "Partitions": 0}})
	made.ProducerID += 1000
	send("an unknown producer in the middle", 0, 3, "h")
	send("an unknown producer at the start", 0, 0, "h")
	s.end("sequence")
}

// fetched is a request for records of one partition that does not wait for more.
func fetched(topic string, id [16]byte, partition int, offset int64) Fields {
	return Fields{"ReplicaID": -1, "MaxWaitMillis": 1, "MinBytes": 1, "MaxBytes": 1 << 20, "SessionEpoch": -1, "Topics": Fields{
		"Topic": topic, "TopicID": id,
		"Partitions": Fields{"Partition": partition, "FetchOffset": offset, "PartitionMaxBytes": 1 << 20},
	}}
}

func fetch(s *Server) {
	const api = kmsg.Fetch
	s.topic("fetched", 1)
	id := s.id("fetched")
	s.Ask("nothing there yet", api, fetched("fetched", id, 0, 0))
	for _, value := range []string{"a", "b", "c"} {
		s.append("fetched", batch(nil, value, value+value))
	}
	for version := int16(4); version <= 18; version++ {
		s.AskIn(version, "everything", api, fetched("fetched", id, 0, 0))
	}
	for what, offset := range map[string]int64{
		"from the middle of a batch": 3, "at the end": 6, "beyond the end": 7, "far beyond the end": 1 << 40, "before the start": -1,
		"far before the start": -5,
	} {
		s.Ask(what, api, fetched("fetched", id, 0, offset))
	}
	with := func(what string, changes, ofPartition Fields) {
		fields := fetched("fetched", id, 0, 0)
		for name, value := range changes {
			fields[name] = value
		}
		for name, value := range ofPartition {
			fields["Topics"].(Fields)["Partitions"].(Fields)[name] = value
		}
		s.Ask(what, api, fields)
	}
	with("no bytes", Fields{"MaxBytes": 0}, nil)
	with("no bytes of a partition", nil, Fields{"PartitionMaxBytes": 0})
	with("few bytes", Fields{"MaxBytes": 10}, nil)
	with("bytes below none", Fields{"MaxBytes": -1}, nil)
	with("bytes of a partition below none", nil, Fields{"PartitionMaxBytes": -1})
	with("one batch and a part of the next", nil, Fields{"PartitionMaxBytes": 100})
	with("more bytes than there are", Fields{"MinBytes": 1 << 20}, nil)
	with("only what is committed", Fields{"IsolationLevel": 1}, nil)
	with("the present epoch", nil, Fields{"CurrentLeaderEpoch": s.epoch("fetched")})
	with("an epoch to come", nil, Fields{"CurrentLeaderEpoch": 1000})
	with("the epoch of the last record", nil, Fields{
		"CurrentLeaderEpoch": s.epoch("fetched"), "LastFetchedEpoch": s.epoch("fetched"), "FetchOffset": 6,
	})
	s.Ask("an unknown id", api, fetched("", [16]byte{1}, 0, 0))
	s.Ask("no id", api, fetched("", [16]byte{}, 0, 0))
	s.AskIn(12, "an unknown topic", api, fetched(nowhere, id, 0, 0))
	s.AskIn(12, "a wrong name", api, fetched("a b", id, 0, 0))
	s.Ask("an unknown partition", api, fetched("fetched", id, 9, 0))
	s.Ask("a partition below 0", api, fetched("fetched", id, -1, 0))
	none := fetched("fetched", id, 0, 0)
	none["Topics"] = []Fields{}
	s.Ask("nothing", api, none)
	twice := fetched("fetched", id, 0, 0)
	twice["Topics"] = []Fields{twice["Topics"].(Fields), twice["Topics"].(Fields)}
	s.Ask("a topic twice", api, twice)
}

func gzipped(batch *kmsg.RecordBatch) {
	var zipped bytes.Buffer
	to := gzip.NewWriter(&zipped)
	parts.Must(to.Write(batch.Records))
	parts.Check(to.Close())
	batch.Records, batch.Attributes = zipped.Bytes(), 1
}

func compressed(s *Server) {
	s.topic("compressed", 1)
	id := s.id("compressed")
	s.append("compressed", batch(gzipped, "a", "b", "c"))
	s.Ask("read", kmsg.Fetch, fetched("compressed", id, 0, 0))
	s.Ask("read from the middle", kmsg.Fetch, fetched("compressed", id, 0, 1))
	s.Ask("a time in the middle", kmsg.ListOffsets, listed("compressed", 0, began+1))
	s.Ask("the latest time", kmsg.ListOffsets, listed("compressed", 0, latestTime))

	s.topic("untimed", 1)
	s.append("untimed", batch(func(batch *kmsg.RecordBatch) {
		gzipped(batch)
		batch.MaxTimestamp = -1
	}, "a", "b", "c"))
	s.Ask("read without a time in the header", kmsg.Fetch, fetched("untimed", s.id("untimed"), 0, 0))
	s.Ask("a time without one in the header", kmsg.ListOffsets, listed("untimed", 0, began+1))
	s.Ask("the latest time without one in the header", kmsg.ListOffsets, listed("untimed", 0, latestTime))
}

func fetchSessions(s *Server) {
	s.topic("session", 1)
	id := s.id("session")
	in := func(what string, session, epoch int32) *kmsg.FetchResponse {
		fields := fetched("session", id, 0, 0)
		fields["SessionID"], fields["SessionEpoch"] = session, epoch
		return s.Ask(what, kmsg.Fetch, fields).(*kmsg.FetchResponse)
	}
	session := in("a new one", 0, 0).SessionID
	in("without changes", session, 1)
	s.append("session", batch(nil, "a"))
	in("with a new record", session, 2)
	in("a repeated epoch", session, 2)
	in("a skipped epoch", session, 4)
	in("the closing request", session, -1)
	in("a closed one", session, 3)
	in("an unknown one", 77, 1)
	in("an unknown one at its end", 77, -1)
	in("an unknown one begun anew", 77, 0)
	in("none in its middle", 0, 5)
}

// listed asks for the offset of a time.
func listed(topic string, partition int, time int64) Fields {
	return Fields{"ReplicaID": -1, "Topics": Fields{
		"Topic": topic, "Partitions": Fields{"Partition": partition, "Timestamp": time},
	}}
}

func listOffsets(s *Server) {
	const api = kmsg.ListOffsets
	s.topic("listed", 1)
	s.topic("disordered", 1)
	times := []struct {
		what string
		time int64
	}{
		{"the end", latest}, {"the start", earliest}, {"the latest time", latestTime}, {"the start here", earliestHere},
		{"the end of what is remote", latestRemote}, {"an unknown one", -7}, {"long ago", 0}, {"before the first record", began - 1},
		{"the first record", began}, {"the second record", began + 1}, {"after the last record", began + 2},
		{"far in the future", 1 << 50},
	}
	for _, asked := range times {
		s.Ask(asked.what+" of an empty log", api, listed("listed", 0, asked.time))
	}
	s.append("listed", batch(nil, "a", "b"))
	for version := int16(1); version <= 10; version++ {
		for _, asked := range times {
			s.AskIn(version, asked.what, api, listed("listed", 0, asked.time))
		}
	}
	// The second batch is older than the first.
	s.append("disordered", batch(nil, "a", "b"))
	s.append("disordered", batch(func(batch *kmsg.RecordBatch) {
		batch.FirstTimestamp, batch.MaxTimestamp = began-10, began-10
	}, "c"))
	s.Ask("the latest time is not the last", api, listed("disordered", 0, latestTime))
	s.Ask("an older time that comes later", api, listed("disordered", 0, began-10))
	s.Ask("an unknown partition", api, listed("listed", 9, latest))
	s.Ask("an unknown topic", api, listed(nowhere, 0, latest))
	s.Ask("a wrong name", api, listed("a b", 0, latest))
	committed := listed("listed", 0, latest)
	committed["IsolationLevel"] = 1
	s.Ask("the end of what is committed", api, committed)
	epoch := func(what string, epoch int32) {
		fields := listed("listed", 0, latest)
		fields["Topics"].(Fields)["Partitions"].(Fields)["CurrentLeaderEpoch"] = epoch
		s.Ask(what, api, fields)
	}
	epoch("the present epoch", s.epoch("listed"))
	epoch("an epoch to come", 1000)
	twice := listed("listed", 0, latest)
	twice["Topics"].(Fields)["Partitions"] = []Fields{{"Partition": 0, "Timestamp": latest}, {"Partition": 0, "Timestamp": earliest}}
	s.Ask("a partition twice", api, twice)
}

func leaderEpochs(s *Server) {
	s.topic("epochs", 1)
	ends := func(what string, topic string, partition int, epoch, current int32) {
		for version := int16(2); version <= 4; version++ {
			s.AskIn(version, what, kmsg.OffsetForLeaderEpoch, Fields{"ReplicaID": -1, "Topics": Fields{
				"Topic": topic, "Partitions": Fields{"Partition": partition, "LeaderEpoch": epoch, "CurrentLeaderEpoch": current},
			}})
		}
	}
	now := s.epoch("epochs")
	ends("the present one of an empty log", "epochs", 0, now, -1)
	s.append("epochs", batch(nil, "a", "b"))
	ends("the present one", "epochs", 0, now, now)
	ends("one to come", "epochs", 0, now+10, now)
	ends("one below 0", "epochs", 0, -1, now)
	ends("a leader to come", "epochs", 0, now, 1000)
	ends("an unknown partition", "epochs", 9, now, -1)
	ends("an unknown topic", nowhere, 0, now, -1)
}

func deleteRecords(s *Server) {
	s.topic("emptied", 1)
	s.topic("kept", 1, "cleanup.policy", "compact")
	s.append("emptied", batch(nil, "a", "b", "c", "d"))
	remove := func(what, topic string, partition int, offset int64) {
		s.Ask(what, kmsg.DeleteRecords, Fields{"TimeoutMillis": 30000, "Topics": Fields{
			"Topic": topic, "Partitions": Fields{"Partition": partition, "Offset": offset},
		}})
	}
	remove("none", "emptied", 0, 0)
	remove("two", "emptied", 0, 2)
	remove("the same two", "emptied", 0, 2)
	remove("fewer", "emptied", 0, 1)
	remove("beyond the end", "emptied", 0, 5)
	remove("below 0", "emptied", 0, -2)
	remove("of an unknown partition", "emptied", 9, 0)
	remove("of an unknown topic", nowhere, 0, 0)
	remove("where the last of a key stays", "kept", 0, 0)
	s.topic("no-policy", 1, "cleanup.policy", "")
	s.append("no-policy", batch(nil, "a", "b"))
	remove("without a cleanup policy", "no-policy", 0, 1)
	id := s.id("emptied")
	s.Ask("reading what is gone", kmsg.Fetch, fetched("emptied", id, 0, 1))
	s.Ask("reading from the middle", kmsg.Fetch, fetched("emptied", id, 0, 2))
	s.Ask("the start", kmsg.ListOffsets, listed("emptied", 0, earliest))
	s.Ask("a time of what is gone", kmsg.ListOffsets, listed("emptied", 0, began))
	remove("all", "emptied", 0, -1)
	s.Ask("the start at the end", kmsg.ListOffsets, listed("emptied", 0, earliest))
	s.Ask("the latest time of none", kmsg.ListOffsets, listed("emptied", 0, latestTime))
}

func producerIDs(s *Server) {
	s.producer()
	s.transactionsReady()
	init := func(what string, fields Fields) {
		all := Fields{"ProducerID": -1, "ProducerEpoch": -1}
		for name, value := range fields {
			all[name] = value
		}
		for _, version := range []int16{0, 3, 5} {
			s.AskIn(version, what, kmsg.InitProducerID, all)
		}
	}
	init("a new one", nil)
	init("an epoch without an id", Fields{"ProducerEpoch": 3})
	init("an id without an epoch", Fields{"ProducerID": 5})
	init("the next epoch", Fields{"ProducerID": 5, "ProducerEpoch": 3})
	init("for transactions", Fields{"TransactionalID": "a transaction", "TransactionTimeoutMillis": 60000})
	init("for transactions without a name", Fields{"TransactionalID": "", "TransactionTimeoutMillis": 60000})
}
