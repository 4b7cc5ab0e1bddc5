// Prints the values of a topic as a member of a consumer group, over HTTP.
package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"log"
	"math"
	"net/url"
	"os"
	"os/signal"
	"strconv"
	"syscall"

	"ottla-samples/internal/api"
)

func main() {
	log.SetFlags(0)
	if len(os.Args) != 4 && len(os.Args) != 5 {
		log.Fatal("usage: http-consumer URL TOPIC GROUP [COUNT]")
	}
	count := math.MaxInt
	if len(os.Args) == 5 {
		var err error
		if count, err = strconv.Atoi(os.Args[4]); err != nil {
			log.Fatalf("error: COUNT: %v", err)
		}
	}
	signal.Ignore(syscall.SIGPIPE) // A closed output becomes a write error, so the consumer still leaves its group.
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := consume(ctx, os.Args[1], os.Args[2], os.Args[3], count); err != nil {
		log.Fatalf("error: %v", err)
	}
}

func consume(ctx context.Context, server, topic, group string, remaining int) error {
	id := rand.Text()
	members := server + "/v1/groups/" + url.PathEscape(group) + "/members"
	member := members + "/" + id
	if err := join(members, id, topic); err != nil {
		return err
	}
	defer func() {
		// If this fails, the group removes the member when its session expires.
		if err := api.Request("DELETE", member, nil, nil, nil); err != nil {
			log.Printf("could not leave the group: %v", err)
		}
	}()

	// Each poll confirms the last delivery that arrived, so the server repeats one that was lost.
	var delivery uint64
	for remaining > 0 && ctx.Err() == nil {
		var page struct {
			Delivery uint64
			Records  []struct{ Value string }
		}
		poll := fmt.Sprintf("%s/records?wait_ms=1000&max_records=%d&delivery=%d", member, min(remaining, 100), delivery)
		err := call("GET", poll, nil, &page)
		if api.HasCode(err, api.RecordsMissed) { // The next poll continues after them.
			log.Printf("warning: %v", err)
			continue
		}
		delivery = page.Delivery
		if err == nil && len(page.Records) > 0 {
			for _, record := range page.Records {
				if _, err := fmt.Println(record.Value); err != nil {
					return err
				}
			}
			remaining -= len(page.Records)
			// Leaving the group would not commit them.
			err = call("POST", fmt.Sprintf("%s/offsets?delivery=%d", member, delivery), struct{}{}, nil)
		}
		if api.HasCode(err, api.UnknownMember) { // The session expired. Continue at the committed offsets.
			delivery, err = 0, join(members, id, topic)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func join(members, id, topic string) error {
	err := call("POST", members, map[string]any{"member_id": id, "topics": []string{topic}}, nil)
	if api.HasCode(err, api.MemberExists) { // An earlier attempt succeeded and its response was lost.
		return nil
	}
	return err
}

func call(method, endpoint string, body, result any) error {
	return api.Retry(func() error { return api.Request(method, endpoint, nil, body, result) })
}
