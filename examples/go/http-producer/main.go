// Writes each line of standard input to a topic over HTTP. The first word of a line is its key.
package main

import (
	"bufio"
	"crypto/rand"
	"log"
	"net/http"
	"net/url"
	"os"
	"strings"

	"ottla-samples/internal/api"
)

const batchSize = 100

// A request with an Idempotency-Key must fit in the topic's max.message.bytes, 1 MiB by default.
const batchBytes = 512 << 10

type record struct {
	Key   string `json:"key"`
	Value string `json:"value"`
}

func main() {
	log.SetFlags(0)
	if len(os.Args) != 3 {
		log.Fatal("usage: http-producer URL TOPIC")
	}
	if err := run(os.Args[1] + "/v1/topics/" + url.PathEscape(os.Args[2]) + "/records"); err != nil {
		log.Fatalf("error: %v", err)
	}
}

func run(endpoint string) error {
	var batch []record
	total := 0
	lines := bufio.NewScanner(os.Stdin)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		key, _, _ := strings.Cut(lines.Text(), " ")
		size := len(key) + len(lines.Bytes())
		if len(batch) > 0 && total+size > batchBytes {
			if err := produce(endpoint, batch); err != nil {
				return err
			}
			batch, total = nil, 0
		}
		total += size
		batch = append(batch, record{key, lines.Text()})
		if len(batch) == batchSize {
			if err := produce(endpoint, batch); err != nil {
				return err
			}
			batch, total = nil, 0
		}
	}
	if len(batch) > 0 {
		if err := produce(endpoint, batch); err != nil {
			return err
		}
	}
	return lines.Err()
}

func produce(endpoint string, batch []record) error {
	// Every attempt sends the same key and body, so the server appends each record only once.
	header := http.Header{"Idempotency-Key": {rand.Text()}}
	return api.Retry(func() error {
		return api.Request("POST", endpoint, header, map[string]any{"records": batch}, nil)
	})
}
