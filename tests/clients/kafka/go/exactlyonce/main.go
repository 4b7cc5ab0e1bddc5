// Command exactlyonce kills brokers and a client while the client copies a topic in transactions.
//
//	exactlyonce OTTLA NAME PROGRAM [ARGUMENT…]
//
// The program gets the bootstrap addresses as its last argument. It copies the topic "input" to the topic "output" as
// the group "copiers", and is restarted whenever it exits. Each input must appear exactly once in the committed output,
// and no transaction may stay open. The variable ROUNDS sets how often a broker and the program are killed.
package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"kafka-clients/demo"
	"kafka-clients/parts"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	input      = "input"
	output     = "output"
	group      = "copiers"
	partitions = 3
	replicas   = 3
)

func main() {
	if len(os.Args) < 4 {
		fmt.Fprintln(os.Stderr, "usage: exactlyonce OTTLA NAME PROGRAM [ARGUMENT…]")
		os.Exit(2)
	}
	ottla, name, program := os.Args[1], os.Args[2], os.Args[3:]
	// parts.Run would take the remaining arguments for the names of parts.
	os.Args = os.Args[:2]
	parts.Run(name, parts.Part{Name: "exactly_once", Within: 10 * time.Minute, Do: func(ctx context.Context) {
		check(ctx, ottla, name, program)
	}})
}

func check(ctx context.Context, ottla, name string, program []string) {
	cluster := demo.Start(ctx, ottla)
	defer cluster.Stop()
	seeds := kgo.SeedBrokers(cluster.Addresses()...)
	client := parts.Must(kgo.NewClient(seeds, kgo.MetadataMinAge(100*time.Millisecond)))
	defer client.Close()
	admin := kadm.NewClient(client)
	for _, topic := range []string{input, output} {
		parts.Must(admin.CreateTopic(ctx, partitions, replicas, nil, topic))
	}
	load := startLoad(ctx, seeds)
	defer load.close()
	copier := supervise(ctx, append(program, strings.Join(cluster.Addresses(), ",")))
	defer copier.stop()

	load.awaitProgress(ctx, "the start")
	for round := range parts.Must(strconv.Atoi(cmp.Or(os.Getenv("ROUNDS"), "3"))) {
		victim := victims[round%len(victims)]
		node := victim.find(ctx, admin)
		fmt.Printf("killing node %d, %s\n", node, victim.role)
		revive := cluster.Kill(node)
		load.awaitProgress(ctx, "the death of "+victim.role)
		revive()
		awaitReplicas(ctx, admin)

		openTransaction(ctx, admin)
		fmt.Println("killing the copier")
		copier.kill()
		load.awaitProgress(ctx, "the death of the copier")
	}
	inputs := load.finish(ctx)
	awaitIdle(ctx, admin)
	copier.stop()
	parts.Check(load.failure())

	ends := parts.Must(admin.ListEndOffsets(ctx, output))
	parts.Check(ends.Error())
	committed := readOutput(ctx, seeds, kgo.ReadCommitted(), ends)
	requireEachOnce(committed, inputs)
	aborted := len(readOutput(ctx, seeds, kgo.ReadUncommitted(), ends)) - len(committed)
	fmt.Printf("%s: copied %d records exactly once; %d records were aborted, and the client exited %d times\n",
		name, inputs, aborted, copier.exits.Load())
}
