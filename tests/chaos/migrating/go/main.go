// A correct service with franz-go that copies orders to invoices exactly once, in transactions.
package main

import (
	"context"
	"log"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	session, err := kgo.NewGroupTransactSession(
		kgo.SeedBrokers(strings.Split(os.Getenv("KAFKA_BOOTSTRAP_SERVERS"), ",")...),
		kgo.ClientID("billing"),
		kgo.ConsumerGroup("billing"),
		kgo.ConsumeTopics("orders"),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.TransactionalID("billing"),
		kgo.DefaultProduceTopic("invoices"),
	)
	if err != nil {
		log.Fatal(err)
	}
	defer session.Close()
	running, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	for running.Err() == nil {
		orders := session.PollFetches(running).Records()
		if len(orders) == 0 {
			continue
		}
		if err := session.Begin(); err != nil {
			log.Fatal(err)
		}
		sent := kgo.AbortingFirstErrPromise(session.Client())
		for _, order := range orders {
			session.Produce(context.Background(), &kgo.Record{Value: order.Value}, sent.Promise())
		}
		if _, err := session.End(context.Background(), sent.Err() == nil); err != nil {
			log.Fatal(err)
		}
	}
}
