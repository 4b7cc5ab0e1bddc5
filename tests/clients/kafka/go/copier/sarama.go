package main

import (
	"context"
	"log"
	"sync"

	"github.com/IBM/sarama"
)

func copyWithSarama(addresses []string) error {
	config := sarama.NewConfig()
	config.Version = sarama.V3_6_0_0
	config.Net.MaxOpenRequests = 1
	config.Producer.Idempotent = true
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Return.Successes = true
	config.Producer.Transaction.ID = transactionalID
	config.Producer.Transaction.Timeout = transactionTimeout
	config.Consumer.IsolationLevel = sarama.ReadCommitted
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Consumer.Offsets.AutoCommit.Enable = false
	config.Consumer.Group.Session.Timeout = sessionTimeout
	config.Consumer.Group.Heartbeat.Interval = heartbeatInterval
	producer, err := sarama.NewSyncProducer(addresses, config)
	if err != nil {
		return err
	}
	consumer, err := sarama.NewConsumerGroup(addresses, group, config)
	if err != nil {
		return err
	}
	// Sarama does not ask for stable offsets, so a second session could start from an offset that is being replaced.
	// The restart waits for that commit when it initializes its producer.
	return consumer.Consume(context.Background(), []string{input}, &saramaCopier{producer: producer})
}

// saramaCopier shares one producer between the partitions.
type saramaCopier struct {
	lock     sync.Mutex
	producer sarama.SyncProducer
}

func (*saramaCopier) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (*saramaCopier) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (c *saramaCopier) ConsumeClaim(_ sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for first := range claim.Messages() {
		batch := []*sarama.ConsumerMessage{first}
		for range len(claim.Messages()) {
			batch = append(batch, <-claim.Messages())
		}
		for isCommitted := false; !isCommitted; {
			isCommitted = shouldCommit()
			if err := c.transact(batch, isCommitted); err != nil {
				log.Fatal(err)
			}
		}
	}
	return nil
}

func (c *saramaCopier) transact(batch []*sarama.ConsumerMessage, commit bool) error {
	c.lock.Lock()
	defer c.lock.Unlock()
	if err := c.producer.BeginTxn(); err != nil {
		return err
	}
	var copies []*sarama.ProducerMessage
	for _, message := range batch {
		key, value := sarama.ByteEncoder(message.Key), sarama.ByteEncoder(message.Value)
		copies = append(copies, &sarama.ProducerMessage{Topic: output, Key: key, Value: value})
	}
	if err := c.producer.SendMessages(copies); err != nil {
		return err
	}
	if err := c.producer.AddMessageToTxn(batch[len(batch)-1], group, nil); err != nil {
		return err
	}
	if commit {
		return c.producer.CommitTxn()
	}
	return c.producer.AbortTxn()
}
