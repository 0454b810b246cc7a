apiVersion: v2
name: strandline
description: A Kafka-compatible broker with built-in tiered storage
type: application
version: 0.1.4
appVersion: 0.1.4
kubeVersion: ">=1.28.0-0"
