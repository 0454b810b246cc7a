// Prints records with franz-go, in the format of tests/system/cost/parquet_readers.py.
//
// Usage: records BOOTSTRAP read_committed|read_uncommitted TOPIC:PARTITION:LAST_OFFSET…
package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func field(bytes []byte) string {
	if bytes == nil {
		return "-"
	}
	return fmt.Sprintf("x%x", bytes)
}

func run() error {
	if len(os.Args) < 4 {
		return fmt.Errorf("usage: records BOOTSTRAP ISOLATION TOPIC:PARTITION:LAST_OFFSET…")
	}
	isolation := kgo.ReadUncommitted()
	if os.Args[2] == "read_committed" {
		isolation = kgo.ReadCommitted()
	}
	awaited := map[string]bool{}
	var topics []string
	for _, last := range os.Args[3:] {
		awaited[last] = true
		topic, _, _ := strings.Cut(last, ":")
		topics = append(topics, topic)
	}
	client, err := kgo.NewClient(
		kgo.SeedBrokers(os.Args[1]),
		kgo.ConsumeTopics(topics...),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.FetchIsolationLevel(isolation),
		kgo.FetchMaxWait(100*time.Millisecond),
	)
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	out := bufio.NewWriter(os.Stdout)
	for len(awaited) > 0 {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		for record := range fetches.RecordsAll() {
			place := fmt.Sprintf("%s:%d:%d", record.Topic, record.Partition, record.Offset)
			fmt.Fprint(out, place, " ", record.Timestamp.UnixMilli(), " ", field(record.Key), " ", field(record.Value))
			for _, header := range record.Headers {
				fmt.Fprintf(out, " x%x %s", header.Key, field(header.Value))
			}
			fmt.Fprintln(out)
			delete(awaited, place)
		}
	}
	return out.Flush()
}
