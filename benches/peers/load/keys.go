package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"
)

const (
	storedKeys   = 10_000
	eventsPerKey = 20
	// The records in one request while the keys are written.
	fillRecords = 500
)

// KeySystem is a system that can read and conditionally write one key. Keys are numbered.
type KeySystem interface {
	// Fill appends one record to each of the keys from first to before end.
	Fill(ctx context.Context, first, end, event int) error
	// Connect opens the connection of one caller.
	Connect(ctx context.Context, caller int) (KeyClient, error)
}

// KeyClient makes one request at a time.
type KeyClient interface {
	Get(ctx context.Context, key int) (value, version string, err error)
	History(ctx context.Context, key int) ([]string, error)
	// Update writes a key if it has this version, and returns the new one.
	Update(ctx context.Context, key int, value, version string) (string, error)
	Close()
}

func (c Cell) isByKey() bool { return c == KeyGet || c == KeyHistory || c == KeyUpdate }

// eventValue identifies a record of a key, so that a response can be verified.
func eventValue(key, event int) string {
	return fmt.Sprintf("%0*d%0*d", recordBytes/2, key, recordBytes/2, event)
}

// keyCaller makes the requests of one caller.
type keyCaller struct {
	client KeyClient
	random *rand.Rand
	// The key that only this caller updates, with its version and its number of records.
	own     int
	version string
	events  int
}

func (c *keyCaller) request(ctx context.Context, cell Cell) error {
	key := c.random.IntN(storedKeys)
	switch cell {
	case KeyGet:
		_, err := c.expectNewest(ctx, key, eventsPerKey)
		return err
	case KeyHistory:
		values, err := c.client.History(ctx, key)
		if err == nil && len(values) != eventsPerKey {
			err = fmt.Errorf("key %d has %d records", key, len(values))
		}
		for event, value := range values {
			if value != eventValue(key, event) {
				return fmt.Errorf("record %d of key %d is %q", event, key, value)
			}
		}
		return err
	default:
		version, err := c.client.Update(ctx, c.own, eventValue(c.own, c.events), c.version)
		if err == nil {
			c.version, c.events = version, c.events+1
		}
		return err
	}
}

// expectNewest returns the version of a key that must have this many records.
func (c *keyCaller) expectNewest(ctx context.Context, key, events int) (string, error) {
	value, version, err := c.client.Get(ctx, key)
	if err == nil && value != eventValue(key, events-1) {
		err = fmt.Errorf("key %d has the value %q after %d records", key, value, events)
	}
	return version, err
}

// awaitOwn repeats the read of the caller's key, because a replica of NATS may lag.
func (c *keyCaller) awaitOwn() error {
	ctx, cancel := context.WithTimeout(context.Background(), adminPatience)
	defer cancel()
	return until(ctx, func() (err error) {
		c.version, err = c.expectNewest(ctx, c.own, c.events)
		return err
	})
}

func fillKeys(keys KeySystem) error {
	for event := range eventsPerKey {
		for first := 0; first < storedKeys; first += fillRecords {
			ctx, cancel := context.WithTimeout(context.Background(), adminPatience)
			err := keys.Fill(ctx, first, first+fillRecords, event)
			cancel()
			if err != nil {
				return fmt.Errorf("writing the keys: %w", err)
			}
		}
	}
	return nil
}

// requestByKey runs a cell in which every caller makes one request by key after another.
func requestByKey(system System, cell Cell, spans Spans) (Result, error) {
	keys, hasKeys := system.(KeySystem)
	if !hasKeys {
		return Result{}, errors.New("the system has no requests by key")
	}
	if err := fillKeys(keys); err != nil {
		return Result{}, err
	}
	opening, cancel := context.WithTimeout(context.Background(), adminPatience)
	defer cancel()
	all := make([]*keyCaller, callers)
	for at := range all {
		client, err := keys.Connect(opening, at)
		if err != nil {
			return Result{}, err
		}
		defer client.Close()
		random := rand.New(rand.NewPCG(uint64(at), 2))
		all[at] = &keyCaller{client: client, random: random, own: storedKeys - 1 - at, events: eventsPerKey}
		if err := all[at].awaitOwn(); err != nil {
			return Result{}, err
		}
	}
	watch := newWatch(callers)
	var stop atomic.Bool
	var running sync.WaitGroup
	for at, caller := range all {
		running.Go(func() {
			for !stop.Load() {
				ctx, cancel := context.WithTimeout(context.Background(), appendPatience)
				began := time.Now()
				err := caller.request(ctx, cell)
				cancel()
				watch.note(at, began, err)
			}
		})
	}
	result := watch.spans(spans)
	stop.Store(true)
	running.Wait()
	for _, caller := range all {
		if err := caller.awaitOwn(); err != nil {
			return result, err
		}
	}
	result = watch.finish(result)
	// Each key has its last acknowledged update, which is all that there is to count.
	result.Stored = result.Acknowledged
	return result, nil
}
