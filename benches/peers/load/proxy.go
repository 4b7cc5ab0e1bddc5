package main

import (
	"bytes"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"time"
)

const (
	// The maximum size of one read, and the maximum number of reads in transit in one direction.
	chunkBytesMax = 64 << 10
	chunksMax     = 1024
	// The interval between checks for whether a node listens.
	probeInterval = 10 * time.Millisecond
)

// runProxies serves routes of the form ADDRESS=NODE until standard input is closed.
func runProxies(routes []string, roundTrip time.Duration) error {
	ended := make(chan error)
	for _, route := range routes {
		address, node, _ := strings.Cut(route, "=")
		go func() { ended <- proxy(address, node, roundTrip/2) }()
	}
	go func() {
		_, err := io.Copy(io.Discard, os.Stdin)
		ended <- err
	}()
	return <-ended
}

// proxy listens only while the node does, so that the port of a killed node refuses connections.
func proxy(address, node string, delay time.Duration) error {
	for {
		for !listens(node) {
			time.Sleep(probeInterval)
		}
		listener, err := net.Listen("tcp", address)
		if err != nil {
			return err
		}
		serveDelayed(listener, node, delay)
	}
}

func listens(address string) bool {
	connection, err := net.Dial("tcp", address)
	if err == nil {
		connection.Close()
	}
	return err == nil
}

// serveDelayed forwards connections until the node refuses one.
func serveDelayed(listener net.Listener, node string, delay time.Duration) {
	defer listener.Close()
	for {
		peer, err := listener.Accept()
		if err != nil {
			return
		}
		upstream, err := net.Dial("tcp", node)
		if err != nil {
			peer.Close()
			return
		}
		go func() {
			defer peer.Close()
			defer upstream.Close()
			var requests sync.WaitGroup
			requests.Go(func() {
				copyDelayed(upstream, peer, delay)
				upstream.(*net.TCPConn).CloseWrite()
			})
			copyDelayed(peer, upstream, delay)
			// The peer may reconnect as soon as it sees the end of the stream.
			if !listens(node) {
				listener.Close()
			}
			peer.(*net.TCPConn).CloseWrite()
			requests.Wait()
		}()
	}
}

// copyDelayed writes each chunk one delay after it was read. It returns one delay after the stream ends, or when a
// write fails.
func copyDelayed(to io.Writer, from io.Reader, delay time.Duration) {
	timer, err := newPreciseTimer()
	if err != nil {
		return
	}
	defer timer.Close()
	type chunk struct {
		due   time.Time
		bytes []byte
	}
	chunks, stopped := make(chan chunk, chunksMax), make(chan struct{})
	defer close(stopped)
	go func() {
		defer close(chunks)
		buffer := make([]byte, chunkBytesMax)
		for {
			length, err := from.Read(buffer)
			select {
			case chunks <- chunk{time.Now().Add(delay), bytes.Clone(buffer[:length])}:
			case <-stopped:
				return
			}
			if err != nil {
				return
			}
		}
	}()
	for next := range chunks {
		if timer.sleepUntil(next.due) != nil {
			return
		}
		if _, err := to.Write(next.bytes); err != nil {
			return
		}
	}
}
