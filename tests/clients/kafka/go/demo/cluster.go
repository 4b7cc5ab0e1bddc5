// Package demo runs a cluster with `ottla demo`, and kills and restarts its nodes.
package demo

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"

	"kafka-clients/parts"
)

// node is one as `ottla demo` tells of it.
type node struct {
	ID    int32  `json:"id"`
	Kafka string `json:"kafka"`
	PID   int    `json:"pid"`
	Log   string `json:"log"`
}

// Cluster is a running cluster of three nodes.
type Cluster struct {
	nodes []node
	data  string
	demo  *exec.Cmd
	// revived are nodes that were started again, with what ends them when it closes.
	revived []*exec.Cmd
	pipes   []io.Closer
}

// Start returns once the cluster is ready.
func Start(ctx context.Context, ottla string) *Cluster {
	data := parts.Must(os.MkdirTemp("", "ottla-failover-"))
	started := &Cluster{data: data, demo: exec.Command(ottla, "demo", "--any-port", "--data", data, "--format", "json")}
	output := parts.Must(started.demo.StdoutPipe())
	parts.Check(started.demo.Start())
	context.AfterFunc(ctx, func() { started.demo.Process.Signal(os.Interrupt) })
	var told struct {
		Nodes []node `json:"nodes"`
	}
	parts.Check(json.NewDecoder(output).Decode(&told))
	started.nodes = told.Nodes
	return started
}

// Addresses returns the Kafka addresses of the nodes.
func (cluster *Cluster) Addresses() []string {
	var addresses []string
	for _, node := range cluster.nodes {
		addresses = append(addresses, node.Kafka)
	}
	return addresses
}

// Kill ends a node at once, and gives what starts it again as it was.
func (cluster *Cluster) Kill(id int32) (revive func()) {
	at := slices.IndexFunc(cluster.nodes, func(node node) bool { return node.ID == id })
	node := &cluster.nodes[at]
	line := parts.Must(os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", node.PID)))
	arguments := strings.Split(string(bytes.TrimRight(line, "\x00")), "\x00")
	parts.Check(syscall.Kill(node.PID, syscall.SIGKILL))
	return func() {
		again := exec.Command(arguments[0], arguments[1:]...)
		again.Env = append(os.Environ(), "NO_COLOR=1")
		log := parts.Must(os.OpenFile(node.Log, os.O_APPEND|os.O_WRONLY, 0))
		defer log.Close()
		again.Stdout, again.Stderr = log, log
		cluster.pipes = append(cluster.pipes, parts.Must(again.StdinPipe()))
		parts.Check(again.Start())
		cluster.revived = append(cluster.revived, again)
		node.PID = again.Process.Pid
	}
}

// Stop ends all nodes, and removes what they had.
func (cluster *Cluster) Stop() {
	cluster.demo.Process.Signal(os.Interrupt)
	for i, revived := range cluster.revived {
		revived.Process.Signal(syscall.SIGTERM)
		cluster.pipes[i].Close()
		revived.Wait()
	}
	cluster.demo.Wait()
	os.RemoveAll(cluster.data)
}
