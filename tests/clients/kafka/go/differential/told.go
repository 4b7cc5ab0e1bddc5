package main

import (
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Told is what a server answered in a step: each field by its place, as "WHAT: Topics[a].Partitions[0].ErrorCode".
type Told struct {
	places []string
	values map[string]string
}

// nothing stands for a field that a server has not told.
const nothing = "nothing"

// unlike are fields that no two servers have in common: the words of errors, and the time that a client is to wait.
var unlike = []string{"ErrorMessage", "ThrottleMillis", "UnknownTags", "Version", "Documentation", "CRC"}

// someFields have a value of the server's own, or one below 0 or empty that says something.
var someFields = []string{
	"Port", "ClusterID", "ProducerID", "LeaderEpoch", "PartitionLeaderEpoch", "LogAppendTime", "TotalBytes", "UsableBytes",
	"LastTimestamp", "Dir", "Size", "MemberEpoch", "Epoch", "AssignmentEpoch", "HeartbeatIntervalMillis",
	"FinalizedFeaturesEpoch", "StartTimestamp",
}

// onlyOne are settings that only one of them has. Those of Kafka are about files and followers.
var onlyOne = []string{
	"compression.gzip.level", "compression.lz4.level", "compression.zstd.level", "file.delete.delay.ms",
	"follower.replication.throttled.replicas", "leader.replication.throttled.replicas", "index.interval.bytes",
	"preallocate", "segment.index.bytes", "segment.jitter.ms", "unclean.leader.election.enable", "flush.policy", "leader.rack",
	"confluent.key.schema.validation", "confluent.value.schema.validation", "schema.registry.builtin", "acks.one.policy",
	"idempotency.window.ms", "key.index",
}

// keys are the fields that say what an element of a list is about; lists are compared in any order.
var keys = []string{
	"Topic", "Group", "Key", "Name", "ResourceName", "Partition", "NodeID", "ReplicaID", "ApiKey", "FirstOffset",
}

// uuid is one, with the name that stands before it in the ids of members.
var uuid = regexp.MustCompile(`([\w.]+-)?[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}`)

func (told *Told) note(place, value string) {
	if told.values == nil {
		told.values = map[string]string{}
	}
	told.places = append(told.places, place)
	told.values[place] = value
}

func (told *Told) answer(what string, response kmsg.Response) {
	told.note(what, "answers")
	told.fields(what+": ", reflect.ValueOf(response).Elem())
}

func (told *Told) fields(place string, of reflect.Value) {
	for i := range of.NumField() {
		name := of.Type().Field(i).Name
		if !slices.Contains(unlike, name) {
			told.field(place+name, name, of.Field(i))
		}
	}
}

func (told *Told) field(place, name string, value reflect.Value) {
	switch {
	case value.Kind() == reflect.Pointer && value.IsNil():
		told.note(place, "null")
	case value.Kind() == reflect.Pointer:
		told.field(place, name, value.Elem())
	case name == "RecordBatches":
		for _, batch := range batches(value.Bytes()) {
			told.element(place, 0, reflect.ValueOf(batch))
		}
	case value.Kind() == reflect.Struct:
		told.fields(place+".", value)
	case value.Kind() == reflect.Slice && value.Type().Elem().Kind() == reflect.Struct:
		for i, element := range ordered(value) {
			told.element(place, i, element)
		}
	default:
		told.note(place, shown(name, value))
	}
}

// ordered are the elements of a list: by what they tell, if they have no key.
func ordered(list reflect.Value) []reflect.Value {
	elements := make([]reflect.Value, list.Len())
	for i := range elements {
		elements[i] = list.Index(i)
	}
	hasKey := func(name string) bool {
		_, is := list.Type().Elem().FieldByName(name)
		return is
	}
	if slices.ContainsFunc(keys, hasKey) {
		return elements
	}
	text := func(element reflect.Value) string {
		var told Told
		told.fields("", element)
		return fmt.Sprint(told.values)
	}
	slices.SortStableFunc(elements, func(a, b reflect.Value) int { return strings.Compare(text(a), text(b)) })
	return elements
}

func (told *Told) element(place string, at int, value reflect.Value) {
	key := fmt.Sprint(at)
	for _, name := range keys {
		field := reflect.Indirect(value.FieldByName(name))
		if field.IsValid() && !(field.Kind() == reflect.String && field.Len() == 0) {
			key = uuid.ReplaceAllString(fmt.Sprint(field), "UUID")
		}
		if value.FieldByName(name).IsValid() {
			break
		}
	}
	if slices.Contains(onlyOne, key) {
		return
	}
	for told.at(place+"["+key+"]") != nothing {
		key += "'"
	}
	place += "[" + key + "]"
	told.note(place, "there")
	told.fields(place+".", value)
}

// shown is a value as it is compared.
func shown(name string, value reflect.Value) string {
	if id, is := value.Interface().([16]byte); is {
		return some(id != [16]byte{})
	}
	// Session ids are random, and 0 means that no session was created.
	if name == "SessionID" {
		return some(!value.IsZero())
	}
	if slices.Contains(someFields, name) {
		if value.CanInt() && value.Int() < 0 {
			return fmt.Sprint(value)
		}
		return some(value.CanInt() || !value.IsZero())
	}
	if strings.HasSuffix(name, "ErrorCode") {
		if err := kerr.TypedErrorForCode(int16(value.Int())); err != nil {
			return err.Message
		}
		return "no error"
	}
	if text, is := value.Interface().([]byte); is {
		return fmt.Sprintf("%q", text)
	}
	if value.Kind() == reflect.String {
		return fmt.Sprintf("%q", uuid.ReplaceAllString(value.String(), "UUID"))
	}
	return fmt.Sprint(value)
}

func some(is bool) string {
	if is {
		return "some"
	}
	return "none"
}

// Difference is a field in which the servers differ.
type Difference struct {
	Place, Kafka, Ottla string
}

// differences compares what both told. Of what only one has, or only one refuses, nothing else is compared.
func differences(kafka, ottla *Told) []Difference {
	places := slices.Clone(kafka.places)
	for _, place := range ottla.places {
		if _, is := kafka.values[place]; !is {
			places = append(places, place)
		}
	}
	var all []Difference
	for _, place := range places {
		difference := Difference{place, kafka.at(place), ottla.at(place)}
		if difference.Kafka != difference.Ottla {
			all = append(all, difference)
		}
	}
	explains := func(above, difference Difference) bool {
		within := above.Place + "."
		if !strings.Contains(above.Place, ": ") {
			within = above.Place + ": "
		}
		if strings.HasSuffix(above.Place, ".ErrorCode") || strings.HasSuffix(above.Place, " ErrorCode") {
			within = strings.TrimSuffix(above.Place, "ErrorCode")
		}
		return difference != above && strings.HasPrefix(difference.Place, within)
	}
	return slices.DeleteFunc(slices.Clone(all), func(difference Difference) bool {
		return slices.ContainsFunc(all, func(above Difference) bool { return explains(above, difference) })
	})
}

func (told *Told) at(place string) string {
	if value, is := told.values[place]; is {
		return value
	}
	return nothing
}

// batches reads those of a fetch; what is cut off is none.
func batches(log []byte) []kmsg.RecordBatch {
	var all []kmsg.RecordBatch
	for len(log) > 0 {
		batch := kmsg.NewRecordBatch()
		if batch.ReadFrom(log) != nil {
			break
		}
		if batch.Attributes&controlBit != 0 {
			// A marker has the time of the server's clock.
			batch.FirstTimestamp, batch.MaxTimestamp = 0, 0
		}
		all = append(all, batch)
		log = log[batch.Length+12:]
	}
	return all
}
