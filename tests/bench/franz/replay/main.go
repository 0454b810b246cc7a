// Command replay is tests/system/cost/replay.py with franz-go.
package main

import (
	"context"
	"encoding/binary"
	"log"
	"os"
	"strconv"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	partitions := must(strconv.Atoi(os.Args[3]))
	consumers := must(strconv.Atoi(os.Args[5]))
	var running sync.WaitGroup
	for member := range consumers {
		own := map[int32]kgo.Offset{}
		for partition := member % partitions; partition < partitions; partition += consumers {
			own[int32(partition)] = kgo.NewOffset().AtStart()
		}
		running.Go(func() { replay(own, must(strconv.Atoi(os.Args[4]))) })
	}
	running.Wait()
}

func replay(own map[int32]kgo.Offset, records int) {
	left := len(own) * records
	topics := map[string]map[int32]kgo.Offset{os.Args[2]: own}
	client := must(kgo.NewClient(kgo.SeedBrokers(os.Args[1]), kgo.ConsumePartitions(topics), kgo.FetchIsolationLevel(kgo.ReadCommitted())))
	defer client.Close()
	read := map[int32]uint64{}
	for left > 0 {
		fetches := client.PollFetches(context.Background())
		must(fetches, fetches.Err()).EachRecord(func(record *kgo.Record) {
			if binary.BigEndian.Uint64(record.Value) != uint64(record.Partition)<<32|read[record.Partition] {
				log.Fatalf("a wrong record at offset %d of partition %d", record.Offset, record.Partition)
			}
			read[record.Partition]++
			left--
		})
	}
}
