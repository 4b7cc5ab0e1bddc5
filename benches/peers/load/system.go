package main

import (
	"context"
	"fmt"
	"time"
)

const lookAgain = 50 * time.Millisecond

// Tier is where a record is when it is acknowledged. Tiers are never compared with one another.
type Tier string

const (
	LeaderCache   Tier = "leader-cache"
	MajorityCache Tier = "majority-cache"
	MajorityFsync Tier = "majority-fsync"
)

// Cell is what is sent, and how.
type Cell string

const (
	// Single: a caller hands over one record and waits until it is acknowledged.
	Single Cell = "single"
	// Batched: records are handed over as fast as the client takes them; it gathers them as it does
	// when nobody configures it.
	Batched Cell = "batched"
	// Transactional: the load of Batched, with a commit every 100 ms.
	Transactional Cell = "transactional"
	// SmallTransactions: transactions of one record in each of three partitions, and one group offset.
	SmallTransactions Cell = "small-transactions"
	// Live: records are written at full speed while consumers read them.
	Live Cell = "live"
	// CatchUp: new consumers read a backlog.
	CatchUp Cell = "catch-up"
	// EndToEnd: records are written at a fixed rate while consumers read them.
	EndToEnd Cell = "end-to-end"
	// Keyed: 16 producers write records with distinct keys at full speed. KeyedGroup adds a consumer group,
	// KeyedSteady writes at a fixed rate, and KeyedWide allows far more unacknowledged records.
	Keyed       Cell = "keyed"
	KeyedGroup  Cell = "keyed-group"
	KeyedSteady Cell = "keyed-steady"
	KeyedWide   Cell = "keyed-wide"
	// QueueOne and QueueTen: workers process a backlog, with one or ten records per receive.
	QueueOne Cell = "queue-1"
	QueueTen Cell = "queue-10"
	// KeyGet, KeyHistory and KeyUpdate: callers read the latest value of a key, read its history, or write it if it is unchanged.
	KeyGet     Cell = "key-get"
	KeyHistory Cell = "key-history"
	KeyUpdate  Cell = "key-update"
	// Failover: a record every few milliseconds, while leaders are killed.
	Failover Cell = "failover"
)

// Plan is what a system is opened for.
type Plan struct {
	Nodes []string
	Tier  Tier
	Cell  Cell
	Name  string
	Logs  int
	// Records per second in the cells with a fixed rate.
	Rate int
	// Whether there is a delay between the nodes.
	Delayed bool
}

// System is a cluster seen through its native client. Opening it creates the logs of its plan, and
// waits until each has a leader.
type System interface {
	// Append returns once the record is acknowledged.
	Append(ctx context.Context, log int, record []byte) error
	// Submit hands a record to the client's own batching; done is called once, in any goroutine. It is
	// called for one log by one goroutine. It may wait for room.
	Submit(log int, record []byte, done func(error))
	// Flush sends what Submit still gathers of a log: nothing comes after it.
	Flush(log int)
	// Leader is the position of the node that leads the log; an error while a replica lags behind.
	Leader(ctx context.Context, log int) (int, error)
	// Stored counts the records of all logs.
	Stored(ctx context.Context) (int64, error)
	Close()
}

// Open connects to a system by its name.
func Open(ctx context.Context, name string, plan Plan) (System, error) {
	switch name {
	case "ottla":
		return openOttla(ctx, plan)
	case "kafka":
		config := map[string]string{"min.insync.replicas": "2"}
		if plan.Tier == MajorityFsync {
			config["flush.messages"] = "1"
		}
		return openKafka(ctx, plan, config)
	case "ottla-kafka":
		return openKafka(ctx, plan, ottlaConfig(plan.Tier))
	case "nats":
		return openNats(ctx, plan)
	case "rabbitmq":
		return openRabbit(ctx, plan)
	case "etcd":
		return openEtcd(ctx, plan)
	}
	return nil, fmt.Errorf("no system %q", name)
}

// until tries until it succeeds or time is up.
func until(ctx context.Context, try func() error) error {
	for {
		err := try()
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(lookAgain):
		}
	}
}

// untilLeads waits until a log has a leader and all its replicas.
func untilLeads(ctx context.Context, system System, log int) (leader int, err error) {
	err = until(ctx, func() (err error) {
		leader, err = system.Leader(ctx, log)
		return err
	})
	return leader, err
}

func untilLed(ctx context.Context, system System, logs int) error {
	for log := range logs {
		if _, err := untilLeads(ctx, system, log); err != nil {
			return err
		}
	}
	return nil
}
