package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"kafka-clients/parts"
)

// firstPort is below the range of ephemeral ports, so no client takes the port of a stopped broker.
const firstPort = 21000

type broker struct {
	id                int32
	http, kafka, peer string
	// membership is the flag with which the broker founds or joins the cluster.
	membership string
	// process is nil while the broker is stopped.
	process *exec.Cmd
}

func (b *broker) rack() int32 { return b.id % racks }

// cluster runs one `ottla server` per broker, with default settings.
type cluster struct {
	ottla, directory string
	brokers          []*broker
	nextPort         int
}

func newCluster(ottla string) *cluster {
	c := &cluster{ottla: ottla, directory: parts.Must(os.MkdirTemp("", "ottla-scale-")), nextPort: firstPort}
	var initial []string
	for range brokerCount {
		b := c.add()
		initial = append(initial, fmt.Sprintf("%d=%s", b.id, b.peer))
	}
	for _, b := range c.brokers {
		b.membership = "--initial=" + strings.Join(initial, ",")
	}
	return c
}

// add returns a stopped broker that joins through the first one.
func (c *cluster) add() *broker {
	b := &broker{id: int32(len(c.brokers) + 1), http: c.freeAddress(), kafka: c.freeAddress(), peer: c.freeAddress()}
	c.brokers = append(c.brokers, b)
	b.membership = "--join=" + c.brokers[0].peer
	return b
}

func (c *cluster) freeAddress() string {
	for {
		address := fmt.Sprintf("127.0.0.1:%d", c.nextPort)
		c.nextPort++
		if listener, err := net.Listen("tcp", address); err == nil {
			parts.Check(listener.Close())
			return address
		}
	}
}

func (c *cluster) start(brokers ...*broker) {
	for _, b := range brokers {
		data := filepath.Join(c.directory, fmt.Sprint(b.id))
		log := parts.Must(os.OpenFile(data+".log", os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600))
		process := exec.Command(c.ottla, "server", "--node-id", fmt.Sprint(b.id), "--rack", fmt.Sprint("rack-", b.rack()),
			"--data", data, "--http", b.http, "--kafka", b.kafka, "--peer", b.peer, b.membership)
		process.Stdout, process.Stderr = log, log
		parts.Check(process.Start())
		b.process = process
		parts.Check(log.Close())
	}
}

// kill sends SIGKILL to all of the brokers before it waits for any.
func (c *cluster) kill(brokers ...*broker) {
	for _, b := range brokers {
		b.process.Process.Kill()
	}
	for _, b := range brokers {
		b.process.Wait()
		b.process = nil
	}
}

func (c *cluster) running() (running []*broker) {
	for _, b := range c.brokers {
		if b.process != nil {
			running = append(running, b)
		}
	}
	return running
}

func (c *cluster) seeds() (addresses []string) {
	for _, b := range c.brokers {
		addresses = append(addresses, b.kafka)
	}
	return addresses
}

// command runs a command of `ottla` against the first broker.
func (c *cluster) command(ctx context.Context, arguments string) error {
	command := exec.CommandContext(ctx, c.ottla, append(strings.Fields(arguments), "--server", c.brokers[0].http)...)
	if output, err := command.CombinedOutput(); err != nil {
		return fmt.Errorf("ottla %s: %w: %s", arguments, err, output[max(0, len(output)-1000):])
	}
	return nil
}

func (c *cluster) awaitHealthy(ctx context.Context) {
	retry(ctx, time.Second, func() error { return c.command(ctx, "cluster health") })
}

// sum adds up all series of a metric on the running brokers.
func (c *cluster) sum(ctx context.Context, metric string) (total float64) {
	found := false
	for _, b := range c.running() {
		for line := range strings.Lines(b.get(ctx, "/metrics")) {
			if strings.HasPrefix(line, metric+" ") || strings.HasPrefix(line, metric+"{") {
				fields := strings.Fields(line)
				total += parts.Must(strconv.ParseFloat(fields[len(fields)-1], 64))
				found = true
			}
		}
	}
	parts.True("the brokers report "+metric, found)
	return total
}

func (b *broker) get(ctx context.Context, path string) string {
	request := parts.Must(http.NewRequestWithContext(ctx, http.MethodGet, "http://"+b.http+path, nil))
	response := parts.Must(http.DefaultClient.Do(request))
	defer response.Body.Close()
	parts.Equal("status of "+path, response.StatusCode, http.StatusOK)
	return string(parts.Must(io.ReadAll(response.Body)))
}

// retry calls attempt until it succeeds. If the context ends first, it fails with the last error before that.
func retry(ctx context.Context, pause time.Duration, attempt func() error) {
	for err := attempt(); err != nil; {
		time.Sleep(pause)
		next := attempt()
		if ctx.Err() != nil {
			parts.Check(err)
		}
		err = next
	}
}
