// segmentio/kafka-go, for `Remote` in libraries.py. The library has no idempotent producer.
package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/segmentio/kafka-go"
)

var (
	brokers = strings.Split(os.Getenv("KAFKA_BOOTSTRAP_SERVERS"), ",")
	writer  *kafka.Writer
	reader  *kafka.Reader
)

func call(name string, words []string) (results []string, err error) {
	switch name {
	case "producer":
		if writer != nil {
			writer.Close()
		}
		writer = &kafka.Writer{
			Addr: kafka.TCP(brokers...), Topic: "invoices", Balancer: &kafka.Hash{}, BatchSize: 1,
			RequiredAcks: kafka.RequireAll, Transport: &kafka.Transport{ClientID: words[0]},
		}
		if words[1] == "acks-1" {
			writer.RequiredAcks = kafka.RequireOne
		} else if words[1] == "gives-up" {
			writer.MaxAttempts = 1
		}
	case "send":
		timeout, _ := time.ParseDuration(words[2] + "ms")
		limit, cancel := context.WithTimeout(context.Background(), timeout)
		defer cancel()
		err = writer.WriteMessages(limit, kafka.Message{Key: []byte(words[0]), Value: []byte(words[1])})
	case "poll":
		if reader == nil {
			reader = kafka.NewReader(kafka.ReaderConfig{
				Brokers: brokers, GroupID: "billing", Topic: "orders",
				SessionTimeout: 6 * time.Second, HeartbeatInterval: time.Second,
			})
		}
		limit, cancel := context.WithTimeout(context.Background(), 200*time.Millisecond)
		defer cancel()
		for len(results) < 20 {
			record, failure := reader.FetchMessage(limit)
			if failure != nil {
				break
			}
			results = append(results, fmt.Sprintf("%d:%d:%s", record.Partition, record.Offset, record.Value))
		}
	case "commit":
		records := make([]kafka.Message, len(words))
		for i, each := range words {
			fmt.Sscanf(each, "%d:%d", &records[i].Partition, &records[i].Offset)
			records[i].Topic = "orders"
			records[i].Offset--
		}
		err = reader.CommitMessages(context.Background(), records...)
	}
	return
}

func main() {
	signal.Ignore(syscall.SIGTERM)
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		words := strings.Fields(lines.Text())
		if results, err := call(words[0], words[1:]); err == nil {
			fmt.Println("ok", strings.Join(results, " "))
		} else {
			fmt.Fprintln(os.Stderr, err)
			fmt.Println("error")
		}
	}
	if reader != nil {
		reader.Close()
	}
}
