// Lists, produces, consumes and commits with the defaults of kafka-go, and prints each step.
// At last it writes a record with each compression type.
package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/segmentio/kafka-go"
)

func require(isRight bool) {
	if !isRight {
		os.Exit(1)
	}
}

func main() {
	servers, name, always := os.Args[1], os.Args[2], context.Background()
	connection, err := kafka.Dial("tcp", servers)
	require(err == nil)
	partitions, err := connection.ReadPartitions()
	own := 0
	for _, partition := range partitions {
		if partition.Topic == name {
			own++
		}
	}
	require(err == nil && own == 2)
	fmt.Println("list")

	due := map[string]bool{"first": true, strings.Repeat("x", 100_000): true, "last": true}
	var records []kafka.Message
	for value := range due {
		records = append(records, kafka.Message{Value: []byte(value)})
	}
	writer := kafka.NewWriter(kafka.WriterConfig{Brokers: []string{servers}, Topic: name})
	require(writer.WriteMessages(always, records...) == nil)
	fmt.Println("produce")

	reader := kafka.NewReader(kafka.ReaderConfig{Brokers: []string{servers}, Topic: name, GroupID: name})
	for number := range records {
		records[number], err = reader.FetchMessage(always)
		require(err == nil)
		delete(due, string(records[number].Value))
	}
	require(len(due) == 0)
	fmt.Println("consume")

	require(reader.CommitMessages(always, records...) == nil)
	fmt.Println("commit")
	time.Sleep(3500 * time.Millisecond) // Until a heartbeat.
	reader.Close()

	for _, compression := range []kafka.Compression{kafka.Gzip, kafka.Snappy, kafka.Lz4, kafka.Zstd} {
		writer = kafka.NewWriter(kafka.WriterConfig{Brokers: []string{servers}, Topic: name, BatchSize: 1})
		writer.Compression = compression
		require(writer.WriteMessages(always, kafka.Message{Value: make([]byte, 100_000)}) == nil)
	}
}
