// Command load drives one system with one cell of the table, and says on standard output, one JSON
// object a line, when its window begins and ends and what it saw. The runner starts it, watches the
// brokers between those lines, and kills a leader when it is told who leads.
//
//	{"event":"progress",…}  ← "continue"                  the warm-up; any other reply ends it
//	{"event":"mark","at":"begin","acknowledged":0}        the window begins
//	{"event":"mark","at":"end","acknowledged":48211}      and ends
//	{"event":"mark","at":"tail","acknowledged":52210}     the tail after it ends: for a slow counter
//	{"event":"result",…}                                  what the window saw
//	{"event":"leader","node":2}  ← "killed"               failover only: kill this one, then say so
//	{"event":"gap","milliseconds":1432.1}  ← "again"      or the end of standard input
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"strings"
	"time"
)

// Creating logs, and counting what they hold.
const adminPatience = 60 * time.Second

func main() {
	system := flag.String("system", "", "ottla, ottla-kafka, kafka, nats, rabbitmq or etcd")
	addresses := flag.String("addresses", "", "host:port of each node, in the nodes' order")
	tier := flag.String("tier", string(MajorityFsync), "leader-cache, majority-cache or majority-fsync")
	cell := flag.String("cell", "single", "single, batched, transactional, small-transactions, live, catch-up, end-to-end, keyed, keyed-group, keyed-steady, keyed-wide, key-get, key-history, key-update, queue-1, queue-10 or failover")
	name := flag.String("name", "peers", "what the logs are called")
	logs := flag.Int("logs", 6, "partitions, streams or queues")
	rate := flag.Int("rate", 1000, "records per second in the cells with a fixed rate")
	roundTrip := flag.Duration("round-trip", 0, "the round-trip time between the nodes")
	routes := flag.String("proxy", "", "instead of a load, run delay proxies for these routes: ADDRESS=NODE,...")
	window := flag.Duration("window", 20*time.Second, "what counts")
	tail := flag.Duration("tail", 0, "after the window")
	flag.Parse()

	if *routes != "" {
		if err := runProxies(strings.Split(*routes, ","), *roundTrip); err != nil {
			fmt.Fprintf(os.Stderr, "delay proxy: %v\n", err)
			os.Exit(1)
		}
		return
	}
	plan := Plan{
		Nodes: strings.Split(*addresses, ","), Tier: Tier(*tier), Cell: Cell(*cell), Name: *name, Logs: *logs,
		Rate: *rate, Delayed: *roundTrip > 0,
	}
	if err := run(*system, plan, Spans{*window, *tail}); err != nil {
		fmt.Fprintf(os.Stderr, "load %s %s: %v\n", *system, *cell, err)
		os.Exit(1)
	}
}

func run(name string, plan Plan, spans Spans) error {
	ctx, cancel := context.WithTimeout(context.Background(), adminPatience)
	defer cancel()
	system, err := Open(ctx, name, plan)
	if err != nil {
		return fmt.Errorf("opening: %w", err)
	}
	defer system.Close()
	if plan.Cell == Failover {
		return failover(system)
	}
	result, err := measure(system, plan, spans)
	if err != nil {
		return err
	}
	say(result)
	return deleteLogs(system, plan.Logs)
}

func measure(system System, plan Plan, spans Spans) (result Result, err error) {
	switch plan.Cell {
	case Single:
		result = single(system, plan.Logs, spans)
	case Batched:
		result = batched(system, plan.Logs, spans)
	case Transactional, SmallTransactions:
		return transactions(system, plan, spans)
	case Live, CatchUp, EndToEnd:
		return consume(system, plan, spans)
	case Keyed, KeyedGroup, KeyedSteady, KeyedWide:
		return keyed(system, plan, spans)
	case KeyGet, KeyHistory, KeyUpdate:
		return requestByKey(system, plan.Cell, spans)
	case QueueOne, QueueTen:
		return processQueue(system, perReceive[plan.Cell], spans)
	default:
		return result, fmt.Errorf("no cell %q", plan.Cell)
	}
	ctx, cancel := context.WithTimeout(context.Background(), adminPatience)
	defer cancel()
	if result.Stored, err = system.Stored(ctx); err != nil {
		return result, fmt.Errorf("counting what is stored: %w", err)
	}
	return result, nil
}

func say(event any) {
	line, err := json.Marshal(event)
	if err != nil {
		panic(err)
	}
	fmt.Println(string(line))
}
