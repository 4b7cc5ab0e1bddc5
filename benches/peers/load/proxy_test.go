package main

import (
	"bytes"
	"io"
	"net"
	"testing"
	"time"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func TestProxyDelaysAnEchoAndRefusesConnectionsAfterTheNodeExits(t *testing.T) {
	const delay = 20 * time.Millisecond
	node, listener := must(net.Listen("tcp", "127.0.0.1:0")), must(net.Listen("tcp", "127.0.0.1:0"))
	go serveDelayed(listener, node.Addr().String(), delay)
	go func() {
		connection := must(node.Accept())
		must(io.Copy(connection, connection))
		node.Close()
		connection.Close()
	}()
	peer := must(net.Dial("tcp", listener.Addr().String()))
	defer peer.Close()
	sent, began := bytes.Repeat(bytes.Join(payloads(1), nil), 50), time.Now()
	must(peer.Write(sent))
	peer.(*net.TCPConn).CloseWrite()
	if !bytes.Equal(must(io.ReadAll(peer)), sent) {
		t.Error("the echo differs from the bytes sent")
	}
	if took := time.Since(began); took < 2*delay {
		t.Errorf("the echo took only %v", took)
	}
	if listens(listener.Addr().String()) {
		t.Error("the proxy accepts connections for a node that has exited")
	}
}
