// Produces three records to the topic "orders" and reads them in a consumer group.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

const topic = "orders"

var items = []string{"tea", "rice", "salt"}

// connection returns the options that producers, consumers and admin clients share.
func connection() ([]kgo.Opt, error) {
	servers := os.Getenv("BOOTSTRAP_SERVERS")
	if servers == "" {
		return nil, errors.New("BOOTSTRAP_SERVERS is not set")
	}
	options := []kgo.Opt{kgo.SeedBrokers(strings.Split(servers, ",")...)}
	// TLS
	if path := os.Getenv("SSL_CA_LOCATION"); path != "" {
		pem, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		roots := x509.NewCertPool()
		if !roots.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("%s has no certificate", path)
		}
		options = append(options, kgo.DialTLSConfig(&tls.Config{RootCAs: roots}))
	}
	// SCRAM over TLS
	if user := os.Getenv("SASL_USERNAME"); user != "" {
		if os.Getenv("SSL_CA_LOCATION") == "" {
			options = append(options, kgo.DialTLS()) // Trusts the system's CAs.
		}
		password := os.Getenv("SASL_PASSWORD")
		options = append(options, kgo.SASL(scram.Auth{User: user, Pass: password}.AsSha512Mechanism()))
	}
	return options, nil
}

func run() error {
	options, err := connection()
	if err != nil {
		return err
	}
	client, err := kgo.NewClient(append(options, kgo.ConsumerGroup("billing"), kgo.ConsumeTopics(topic))...)
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	// A produce request would retry a failed connection until the timeout.
	if err := client.Ping(ctx); err != nil {
		return err
	}

	for _, item := range items {
		record := &kgo.Record{Topic: topic, Key: []byte("go"), Value: []byte(item)}
		if err := client.ProduceSync(ctx, record).FirstErr(); err != nil {
			return err
		}
	}

	for count := 0; count < len(items); {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		for _, record := range fetches.Records() {
			fmt.Printf("%s: %s\n", record.Key, record.Value)
			count++
		}
	}
	return client.CommitUncommittedOffsets(ctx)
}

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}
