// Command timed is tests/system/cost/timed.py with franz-go.
package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"log"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	rate := must(strconv.Atoi(os.Args[3]))
	unmeasured := rate * must(strconv.Atoi(os.Args[4]))
	latencies := make([]float64, rate*must(strconv.Atoi(os.Args[5])))
	partitions := must(strconv.Atoi(os.Getenv("PARTITIONS")))
	options := []kgo.Opt{kgo.SeedBrokers(strings.Split(os.Args[1], ",")...), kgo.DefaultProduceTopic(os.Args[2]), kgo.RecordPartitioner(kgo.ManualPartitioner())}
	// All records are equal, and would shrink to nothing.
	options = append(options, kgo.ProducerBatchCompression(kgo.NoCompression()))
	if os.Args[6] == "tuned" {
		options = append(options, kgo.ProducerLinger(60*time.Millisecond), kgo.MaxBufferedRecords(100000))
	}
	client := must(kgo.NewClient(options...))
	defer client.Close()
	value := make([]byte, 1000)
	must(rand.Read(value))
	began := time.Now()
	for number := range unmeasured + len(latencies) {
		due := began.Add(time.Duration(number) * time.Second / time.Duration(rate))
		if left := time.Until(due); left > 0 {
			time.Sleep(max(left, time.Millisecond))
		}
		client.Produce(context.Background(), &kgo.Record{Partition: int32(number / 10 % partitions), Value: value}, func(record *kgo.Record, err error) {
			must(record, err)
			if number >= unmeasured {
				latencies[number-unmeasured] = time.Since(due).Seconds() * 1000
			}
		})
	}
	must(0, client.Flush(context.Background()))
	slices.Sort(latencies)
	fmt.Println(latencies[len(latencies)/2], latencies[len(latencies)*99/100], latencies[len(latencies)-1])
}
