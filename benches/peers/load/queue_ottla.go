package main

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"net"
	"net/http"
	"time"
)

// How long a receive waits for records.
const ottlaWaitMillis = 100

// ottlaQueue is a queue with the name of its topic. Each worker has a connection to the partition's leader.
type ottlaQueue struct {
	system *ottla
	node   string
	path   string
}

func (o *ottla) OpenQueue(ctx context.Context) (Queue, error) {
	queue := ottlaQueue{o, o.nodes[o.leaders[0].Load()], "/v1/queues/" + o.topic}
	body := fmt.Appendf(nil, `{"topics":[%q]}`, o.topic)
	return queue, until(ctx, func() error {
		return o.request(ctx, http.MethodPut, queue.node, queue.path, "application/json", body, nil)
	})
}

// Work acknowledges records with the next receive. It bypasses http.Client and the JSON decoder, because the load
// generator shares its cores with the brokers.
func (q ottlaQueue) Work(ctx context.Context, perReceive int, done func(...[]byte)) error {
	connection, err := net.Dial("tcp", q.node)
	if err != nil {
		return err
	}
	defer connection.Close()
	context.AfterFunc(ctx, func() { connection.Close() })
	head := fmt.Sprintf("POST %s/receive HTTP/1.1\r\nHost: %s\r\nContent-Type: application/json\r\n", q.path, q.node)
	options := fmt.Sprintf(`{"max":%d,"wait_ms":%d,"lock_ms":%d,"ack":[`, perReceive, ottlaWaitMillis, queueLock.Milliseconds())
	reader := bufio.NewReaderSize(connection, 16<<10)
	var body, request []byte
	// These point into the previous page, so two buffers alternate.
	var values, receipts [][]byte
	for page, previous := new(bytes.Buffer), new(bytes.Buffer); ; page, previous = previous, page {
		body = append(body[:0], options...)
		for _, receipt := range receipts {
			body = append(append(append(body, '"'), receipt...), `",`...)
		}
		body = append(bytes.TrimSuffix(body, []byte(",")), "]}"...)
		request = fmt.Appendf(request[:0], "%sContent-Length: %d\r\n\r\n%s", head, len(body), body)
		if _, err := connection.Write(request); err != nil {
			return err
		}
		response, err := http.ReadResponse(reader, nil)
		if err != nil {
			return err
		}
		page.Reset()
		if _, err := page.ReadFrom(response.Body); err != nil {
			return err
		}
		// A leader on a starved machine may briefly lack a quorum. The wait counts against Ottla's rate.
		if response.StatusCode == http.StatusServiceUnavailable && len(receipts) == 0 {
			time.Sleep(lookAgain)
			continue
		}
		acks := page.Bytes()[max(0, bytes.LastIndex(page.Bytes(), []byte(`"acks":`))):]
		if response.StatusCode != http.StatusOK || bytes.Count(acks, []byte(`"ok"`)) != len(receipts) {
			return fmt.Errorf("POST %s/receive: %s: %s", q.path, response.Status, acks)
		}
		done(values...)
		values = appendStrings(values[:0], page.Bytes(), []byte(`value":"`))
		receipts = appendStrings(receipts[:0], page.Bytes(), []byte(`receipt":"`))
	}
}

// appendStrings appends the text between each prefix and the next quote. Values and receipts contain no escapes.
func appendStrings(found [][]byte, page, prefix []byte) [][]byte {
	for {
		_, rest, hasPrefix := bytes.Cut(page, prefix)
		if !hasPrefix {
			return found
		}
		var text []byte
		text, page, _ = bytes.Cut(rest, []byte(`"`))
		found = append(found, text)
	}
}

func (q ottlaQueue) Close(ctx context.Context) (int64, error) {
	var view struct {
		Counts struct {
			Acknowledged int64 `json:"acknowledged_total"`
		} `json:"counts"`
	}
	if err := q.system.request(ctx, http.MethodGet, q.node, q.path, "", nil, &view); err != nil {
		return 0, err
	}
	stored, err := q.system.Stored(ctx)
	if err != nil {
		return 0, err
	}
	return stored - view.Counts.Acknowledged, q.system.request(ctx, http.MethodDelete, q.node, q.path, "", nil, nil)
}
