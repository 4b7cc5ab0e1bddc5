package main

import (
	"context"

	"github.com/twmb/franz-go/pkg/kgo"
)

func copyWithFranz(addresses []string) error {
	ctx := context.Background()
	session, err := kgo.NewGroupTransactSession(kgo.SeedBrokers(addresses...),
		kgo.TransactionalID(transactionalID), kgo.TransactionTimeout(transactionTimeout),
		kgo.ConsumerGroup(group), kgo.ConsumeTopics(input), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.SessionTimeout(sessionTimeout), kgo.HeartbeatInterval(heartbeatInterval))
	if err != nil {
		return err
	}
	// Fence the previous instance now: its pending offsets would block the first poll until they time out.
	if _, _, err := session.Client().ProducerID(ctx); err != nil {
		return err
	}
	for {
		fetches := session.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		if err := session.Begin(); err != nil {
			return err
		}
		var copies []*kgo.Record
		fetches.EachRecord(func(record *kgo.Record) {
			copies = append(copies, &kgo.Record{Topic: output, Key: record.Key, Value: record.Value})
		})
		isWritten := session.ProduceSync(ctx, copies...).FirstErr() == nil
		if _, err := session.End(ctx, kgo.TransactionEndTry(isWritten && shouldCommit())); err != nil {
			return err
		}
	}
}
