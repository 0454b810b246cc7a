#!/usr/bin/env python3
"""Fails unless each version in the tables of docs/COMPATIBILITY.md is the one that its suite pins.

Usage: tests/compat/versions.py
"""

import re
import sys
from pathlib import Path

COMPAT = Path(__file__).resolve().parent
PAGE = COMPAT.parents[1] / "docs/COMPATIBILITY.md"
VERSION = r"(\d[\w.-]*)"


def maven(artifact: str) -> str:
    return rf"<artifactId>{artifact}</artifactId>\s*<version>"


# For each row of the page: the file with the pin, and a pattern for the text before the version.
PINS = {
    "Java client": ("pom.xml", maven("kafka-tools")),
    "newest Java client": ("ecosystem/kafka44/pom.xml", maven("kafka-tools")),
    # The suite pins a crate, and only a comment names the librdkafka inside it. Another crate therefore fails this pattern.
    "librdkafka": ("librdkafka.sh", r"with librdkafka (?=.*\nRDKAFKA_SYS=4\.11\.1\n)"),
    "Sarama": ("sarama.sh", "SARAMA=v"),
    "franz-go": ("run", "franz-go@v"),
    "franz-go examples": ("../../docs/examples/go/go.mod", "franz-go v"),
    "confluent-kafka for Python": ("../../docs/examples/python/requirements.txt", r"confluent-kafka\S*=="),
    "Kafka Connect": ("ecosystem/connect-file/pom.xml", maven("connect-file")),
    "Debezium": ("ecosystem/debezium/pom.xml", maven("debezium-connector-postgres")),
    "MirrorMaker 2": ("pom.xml", maven("connect-mirror")),
    "Kafka Streams": ("ecosystem/streams/pom.xml", maven("kafka-streams")),
    "Flink": ("ecosystem/flink/pom.xml", maven("flink-clients")),
    "Flink's Kafka connector": ("ecosystem/flink/pom.xml", maven("flink-connector-kafka")),
    "Spark Structured Streaming": ("ecosystem/spark/pom.xml", maven("spark-sql-kafka-0-10_2.13")),
    "Spring Kafka": ("ecosystem/spring/pom.xml", maven("spring-kafka")),
    "PyIceberg": ("reader/requirements.txt", "pyiceberg=="),
    "PyArrow": ("reader/requirements.txt", "pyarrow=="),
    "DuckDB": ("reader/requirements.txt", r"duckdb[\w-]*=="),
    "Iceberg for Java": ("ecosystem/iceberg/pom.xml", maven(r"iceberg-[\w-]+")),
    "Apicurio Registry": ("ecosystem/registry.sh", "apicurio-registry-app:"),
    "KMinion": ("ecosystem/exporters.sh", "kminion/v2@v"),
    "kafka_exporter": ("ecosystem/exporters.sh", "kafka_exporter@v"),
    "Apache Kafka 4": ("pom.xml", maven("kafka_2.13")),
    "Apache Kafka 3": ("ecosystem/kafka3/pom.xml", maven("kafka_2.13")),
    "Kubernetes": ("../deploy/run", "kubernetes-server="),
    "Kubernetes on one node": ("../deploy/run", "kubernetes-server="),
    "Versity Gateway": ("stores.sh", "versitygw@v"),
    "gofakes3": ("stores.sh", "gofakes3@v"),
    "rclone": ("stores.sh", "rclone@v"),
    "S3Mock": ("s3mock/pom.xml", maven("s3mock")),
    "S3Proxy": ("s3proxy/pom.xml", maven("s3proxy")),
    "Azurite": ("clouds/run", "azurite@"),
}


def main() -> int:
    rows = re.findall(rf"^\| ([^|]+) \| {VERSION} \|", PAGE.read_text(), re.MULTILINE)
    faults = [f"{name} has no row with a version" for name in PINS if name not in dict(rows)]
    for name, printed in rows:
        if name not in PINS:
            faults.append(f"{name} has no entry in PINS of {Path(__file__).name}")
            continue
        file, prefix = PINS[name]
        path = (COMPAT / file).resolve()
        pinned = {version.rstrip(".") for version in re.findall(prefix + VERSION, path.read_text())}
        if pinned != {printed}:
            faults.append(f"{name} is {printed}, but {path} pins {', '.join(sorted(pinned)) or 'nothing that matches PINS'}")
    for fault in faults:
        print(f"{PAGE.name}: {fault}", file=sys.stderr)
    return 1 if faults else 0


if __name__ == "__main__":
    sys.exit(main())
