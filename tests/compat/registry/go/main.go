// Command registry uses franz-go's registry client for all three formats. The console consumer decodes its records.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/exec"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"
)

const shown = `{"name":"tea"}`

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func check(condition bool, found any) {
	if !condition {
		log.Fatalf("unexpected: %+v", found)
	}
}

func roundTrip(ctx context.Context, registry *sr.Client, schema sr.Schema, index []int, payload string) {
	topic := schema.Type.String()
	subject := topic + "-value"
	created := must(registry.CreateSchema(ctx, subject, schema))
	check(must(registry.LookupSchema(ctx, subject, schema)).ID == created.ID, created)
	check(must(registry.CheckCompatibility(ctx, subject, -1, schema)).Is, created)
	levels := registry.SetCompatibility(ctx, sr.SetCompatibility{Level: sr.CompatFull}, subject)
	check(levels[0].Err == nil && registry.Compatibility(ctx, subject)[0].Level == sr.CompatFull, levels)

	var header sr.ConfluentHeader
	value := append(must(header.AppendEncode(nil, created.ID, index)), payload...)
	producer := must(kgo.NewClient(kgo.SeedBrokers(os.Getenv("BOOTSTRAP_SERVERS")), kgo.AllowAutoTopicCreation()))
	defer producer.Close()
	must(producer.ProduceSync(ctx, &kgo.Record{Topic: topic, Value: value}).First())
	check(len(must(registry.DeleteSubject(ctx, subject, sr.SoftDelete))) == 1, subject)

	id, _, err := header.DecodeID(value)
	found := must(registry.SchemaByID(ctx, must(id, err)))
	check(found.Schema == schema.Schema && found.Type == schema.Type, found)
	options := "kafka-console-consumer --from-beginning --max-messages 1 --timeout-ms 30000 --value-deserializer registry --topic " + topic
	printed := string(must(exec.Command(os.Getenv("STRANDLINE"), strings.Fields(options)...).Output()))
	check(printed == shown+"\n", printed)
}

func main() {
	ctx := context.Background()
	registry := must(sr.NewClient(sr.URLs(os.Getenv("SCHEMA_REGISTRY_URL"))))
	avro := `{"type":"record","name":"Order","fields":[{"name":"name","type":"string"}]}`
	roundTrip(ctx, registry, sr.Schema{Type: sr.TypeAvro, Schema: avro}, nil, "\x06tea")
	roundTrip(ctx, registry, sr.Schema{Type: sr.TypeJSON, Schema: `{"type":"object"}`}, nil, shown)
	proto := `syntax = "proto3"; message Other {} message Order { string name = 1; }`
	roundTrip(ctx, registry, sr.Schema{Type: sr.TypeProtobuf, Schema: proto}, []int{1}, "\x0a\x03tea")
	all := must(registry.AllSchemas(sr.WithParams(ctx, sr.ShowDeleted)))
	check(len(all) == 3, all)
	fmt.Println("all values are right")
}
