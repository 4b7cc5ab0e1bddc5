package main

import (
	"fmt"
	"testing"
)

func TestRepeatedAndUnknownRecordsDoNotShrinkTheBacklog(t *testing.T) {
	record := func(number string) []byte { return fmt.Appendf(nil, "%-*s", recordBytes, number) }
	records := &backlog{watch: newWatch(0), isAcknowledged: make([]bool, 3), heldMax: 1}
	records.acknowledge(record("00000002"), record("00000002"), record("00000003"), record("letters"), []byte("00000001"))
	if failed := records.watch.failed.Load(); records.remaining() != 2 || failed != 4 || records.isDry() {
		t.Fatalf("%d records remain and %d failed", records.remaining(), failed)
	}
	records.acknowledge(record("00000000"))
	if !records.isDry() {
		t.Error("a backlog that the workers can hold entirely is not reported as dry")
	}
}
