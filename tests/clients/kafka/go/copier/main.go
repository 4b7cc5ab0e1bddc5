// Command copier copies a topic in transactions for exactlyonce, and aborts some of them. It exits after an error.
//
//	copier franz-go|sarama ADDRESSES
package main

import (
	"log"
	"math/rand/v2"
	"os"
	"strings"
	"time"
)

const (
	input              = "input"
	output             = "output"
	group              = "copiers"
	transactionalID    = "copier"
	sessionTimeout     = 6 * time.Second
	heartbeatInterval  = time.Second
	transactionTimeout = 30 * time.Second
)

func main() {
	copiers := map[string]func([]string) error{"franz-go": copyWithFranz, "sarama": copyWithSarama}
	if len(os.Args) != 3 || copiers[os.Args[1]] == nil {
		log.Fatal("usage: copier franz-go|sarama ADDRESSES")
	}
	log.Fatal(copiers[os.Args[1]](strings.Split(os.Args[2], ",")))
}

func shouldCommit() bool {
	return rand.IntN(5) > 0
}
