package example

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func TestOrdersSurviveAMigration(t *testing.T) {
	p := StartMigration(t, "--brokers", "2", "--controllers", "3", "--topic", "orders:3:2")
	order := startShop(t, p.BootstrapServers)
	order("in ZooKeeper mode")

	p.Post("/migration/advance", JSON{"stage": "dual-write"}, nil)
	order("in dual write")

	var old JSON
	p.Post("/kill_leader", nil, &old)
	p.Get("/leader?wait_s=60", nil)
	p.Post(fmt.Sprintf("/controllers/%v/start", old["node_id"]), nil, nil)
	order("after a failover")

	p.Post("/migration/rollback", nil, nil)
	order("after the rollback")

	p.Post("/migration/advance", JSON{"stage": "finalized"}, nil)
	order("in KRaft mode")
}

// startShop stands in for your application. The function that it returns writes an order, and expects to read exactly
// that order, with one client for the whole test.
func startShop(t *testing.T, servers string) func(string) {
	brokers := kgo.SeedBrokers(strings.Split(servers, ",")...)
	client, err := kgo.NewClient(brokers, kgo.DefaultProduceTopic("orders"), kgo.ConsumeTopics("orders"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	return func(order string) {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := client.ProduceSync(ctx, kgo.StringRecord(order)).FirstErr(); err != nil {
			t.Fatalf("the order %s was not written: %v", order, err)
		}
		fetches := client.PollFetches(ctx)
		if read := fetches.Records(); len(read) != 1 || string(read[0].Value) != order {
			t.Fatalf("expected the order %s, got %d records and the error %v", order, len(read), fetches.Err())
		}
	}
}
