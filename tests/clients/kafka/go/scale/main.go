// Command scale tests nine brokers in three racks, with 10,000 partitions in 2,000 topics and 500 Kafka clients.
//
//	[TOPICS=N] scale OTTLA
//
// It fails if a step does not complete, if a produce fails, or if a record is lost or repeated. Times and election counts
// depend on the machine, so it only prints them. The brokers' logs are kept after a failure.
package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"kafka-clients/parts"
)

const (
	brokerCount        = 9
	racks              = 3
	replicas           = 3
	partitionsPerTopic = 5
	topicsPerClient    = 4
	topicsPerRequest   = 10
	// Groups become quiescent within this time, so a step does not measure the work of the previous one.
	settlingTime = 10 * time.Second
	elections    = "ottla_raft_elections_total"
)

func main() {
	parts.Run("scale", parts.Part{Name: "nine_brokers", Do: run, Within: time.Hour})
}

func run(ctx context.Context) {
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	topics := make([]string, parts.Must(strconv.Atoi(cmp.Or(os.Getenv("TOPICS"), "2000"))))
	parts.True("TOPICS is at least 80", len(topics) >= 2*activeProducers*topicsPerClient)
	for number := range topics {
		topics[number] = fmt.Sprintf("topic-%04d", number)
	}
	c := newCluster(parts.Argument("OTTLA"))
	fmt.Println("data and logs:", c.directory)
	defer func() { c.kill(c.running()...) }()
	c.start(c.brokers...)
	c.awaitHealthy(ctx)
	admin := newClient(c.seeds()[:1])

	createTopics(ctx, kadm.NewClient(admin), topics)
	c.awaitHealthy(ctx)
	var w *workload
	timed("one record in every partition", func() { w = startWorkload(ctx, c.seeds(), topics) })
	measureResources(ctx, c)
	queryAsOperator(ctx, c)
	refreshMetadata(ctx, c, w)

	victim := c.brokers[1]
	failOver(ctx, c, admin, "a broker", victim)
	rack := slices.DeleteFunc(c.running(), func(b *broker) bool { return b.rack() != victim.rack() })
	failOver(ctx, c, admin, "a rack", rack...)

	c.kill(c.brokers...)
	timed("healthy after a restart of the cluster", func() {
		c.start(c.brokers...)
		c.awaitHealthy(ctx)
	})
	replaceBroker(ctx, c)
	timed("another record in every partition", func() { w.writeEverywhere(ctx) })
	report("verified records: %d", w.verify(ctx, topics))
	c.kill(c.running()...)
	parts.Check(os.RemoveAll(c.directory))
}

func report(format string, arguments ...any) {
	fmt.Printf("measured: "+format+"\n", arguments...)
}

func timed(name string, step func()) {
	started := time.Now()
	step()
	report("%s: %.2f s", name, time.Since(started).Seconds())
}

func createTopics(ctx context.Context, admin *kadm.Client, topics []string) {
	create := func(topics []string) {
		for chunk := range slices.Chunk(topics, topicsPerRequest) {
			parts.Check(parts.Must(admin.CreateTopics(ctx, partitionsPerTopic, replicas, nil, chunk...)).Error())
		}
	}
	tenth := len(topics) / 10
	timed(fmt.Sprintf("creating all %d topics", len(topics)), func() {
		timed(fmt.Sprintf("creating the first %d topics", tenth), func() { create(topics[:tenth]) })
		create(topics[tenth:])
	})
}

func measureResources(ctx context.Context, c *cluster) {
	time.Sleep(settlingTime)
	started, before := time.Now(), c.sum(ctx, "process_cpu_seconds_total")
	time.Sleep(settlingTime)
	seconds := time.Since(started).Seconds()
	cores := (c.sum(ctx, "process_cpu_seconds_total") - before) / seconds
	memory := c.sum(ctx, "process_resident_memory_bytes") / (1 << 20)
	report("per broker: %.0f %% of a core, %.0f MiB", 100*cores/brokerCount, memory/brokerCount)
}

func queryAsOperator(ctx context.Context, c *cluster) {
	for _, command := range []string{"topic list", "cluster health"} {
		timed("ottla "+command, func() { parts.Check(c.command(ctx, command)) })
	}
	// The console's overview consists of the first four.
	for _, path := range []string{"/v1/cluster", "/v1/activity", "/v1/events", "/v1/topics", "/metrics"} {
		timed("GET "+path, func() { c.brokers[0].get(ctx, path) })
	}
}

func refreshMetadata(ctx context.Context, c *cluster, w *workload) {
	for _, scope := range []string{"their", "all"} {
		before := c.sum(ctx, elections)
		name := fmt.Sprintf("%d clients refresh the metadata of %s topics", len(w.applications), scope)
		timed(name, func() { w.refreshMetadata(ctx, scope == "all") })
		time.Sleep(settlingTime / 2)
		report("elections during the refresh: %.0f", c.sum(ctx, elections)-before)
	}
}

// failOver kills brokers, waits until every partition has another leader, and restarts them.
func failOver(ctx context.Context, c *cluster, admin *kgo.Client, name string, victims ...*broker) {
	timed("all leaders replaced after kill -9 of "+name, func() {
		c.kill(victims...)
		retry(ctx, 200*time.Millisecond, func() error { return checkLeaders(ctx, c, admin) })
	})
	time.Sleep(settlingTime)
	timed("healthy after the return of "+name, func() {
		c.start(victims...)
		c.awaitHealthy(ctx)
	})
	time.Sleep(settlingTime)
}

// checkLeaders fails unless a running broker leads each partition.
func checkLeaders(ctx context.Context, c *cluster, admin *kgo.Client) error {
	response, err := requestMetadata(ctx, admin.SeedBrokers()[0], nil)
	if err != nil {
		return err
	}
	for _, topic := range response.Topics {
		for _, partition := range topic.Partitions {
			if partition.Leader < 1 || c.brokers[partition.Leader-1].process == nil {
				return fmt.Errorf("%s-%d has the leader %d", *topic.Topic, partition.Partition, partition.Leader)
			}
		}
	}
	return nil
}

// replaceBroker adds a broker, and decommissions another one in its rack.
func replaceBroker(ctx context.Context, c *cluster) {
	added := c.add()
	leaving := c.brokers[added.id-1-racks]
	c.start(added)
	retry(ctx, time.Second, func() error {
		return c.command(ctx, fmt.Sprint("cluster safe-to-stop ", added.id))
	})
	timed("decommissioning a broker", func() {
		parts.Check(c.command(ctx, fmt.Sprint("broker decommission --yes --wait ", leaving.id)))
	})
	c.kill(leaving)
	c.awaitHealthy(ctx)
}
