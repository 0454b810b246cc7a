"""A cluster with restore points on MinIO, and the clients that the cases share."""

import json
import os
import subprocess
import sys
import time
import traceback
from pathlib import Path

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition
from machine import STRANDLINE, Machine, page, sh, store_properties, wait_for
from processes import exit_after_panic

ENDPOINT = "http://127.0.0.1:9000"
INTERVAL = "strandline.remote.restore.point.interval.ms"
CLIENT = {"log_level": 0, "reconnect.backoff.max.ms": 200, "retry.backoff.ms": 20, "retry.backoff.max.ms": 200}
# One batch of `Cluster.fill` fills a segment.
TINY_SEGMENTS = "remote.storage.enable=true internal.segment.bytes=2200"


class Cluster:
    def __init__(self, machine, size, properties):
        numbers = range(1, size + 1)
        properties = f"{store_properties(ENDPOINT)}\nmin.insync.replicas={min(size, 2)}\n{properties}"
        self.nodes = [machine.node(number, properties, "127.0.0.1", numbers) for number in numbers]
        self.first = self.nodes[0]
        self.client = {**CLIENT, "bootstrap.servers": ",".join(node.address for node in self.nodes)}

    def start(self):
        for node in self.nodes:
            node.launch()
        wait_for("the cluster", lambda: all(node.status() for node in self.nodes))
        return self

    def kill(self):
        for node in self.nodes:
            node.process.kill()
        for node in self.nodes:
            node.process.wait()

    def destroy(self):
        self.kill()
        for node in self.nodes:
            node.directory = node.directory.rename(node.directory.with_suffix(".lost"))

    def create(self, topic, partitions, configs=""):
        self.first.create_topic(topic, f"--partitions {partitions} " + " ".join(f"--config {config}" for config in configs.split()))

    def tool(self, name, arguments):
        return sh(f"{STRANDLINE} {name} --bootstrap-server {self.client['bootstrap.servers']} {arguments}")

    def alter(self, topic, configs):
        self.tool("kafka-configs", f"--alter --entity-type topics --entity-name {topic} --add-config {configs}")

    def set_interval(self, ms):
        self.tool("kafka-configs", f"--alter --entity-type brokers --entity-default --add-config {INTERVAL}={ms}")

    def tier(self, arguments, status=0):
        command = [STRANDLINE, "tier", *arguments.split(), "--json", "--http", "127.0.0.1:9641"]
        done = subprocess.run(command, capture_output=True, check=False)
        expected = status(json.loads(done.stdout)) if callable(status) else status
        assert done.returncode == expected, (arguments, done.stdout[-3000:], done.stderr[-1000:])
        return json.loads(done.stdout)

    def restore_command(self, *options):
        return [STRANDLINE, "tier", "restore", self.first.config, "--json", *options]

    def offsets(self, topic, which):
        return [int(line.split(":")[2]) for line in self.tool("kafka-get-offsets", f"--topic {topic} --time {which}").split()]

    def read(self, topic, partitions, isolation="read_committed"):
        """The messages up to the end of each partition."""
        options = {"group.id": "unused", "enable.auto.commit": False, "enable.partition.eof": True, "fetch.wait.max.ms": 20}
        consumer = Consumer({**self.client, **options, "isolation.level": isolation, "check.crcs": True})
        consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in range(partitions)])
        messages, ended, deadline = [], set(), time.monotonic() + 120
        while len(ended) < partitions:
            assert time.monotonic() < deadline, f"of {topic}, only the partitions {ended} have ended"
            for message in consumer.consume(10000, 0.02):
                if message.error() is None:
                    messages.append(message)
                else:
                    assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
                    ended.add(message.partition())
        consumer.close()
        return sorted(messages, key=lambda message: (message.partition(), message.offset()))

    def fill(self, topic, partitions, segments):
        """Gives each partition of a new topic with TINY_SEGMENTS so many remote segments."""
        producer = Producer({**self.client, "batch.num.messages": 1, "linger.ms": 0})
        for number in range(segments + 1):
            for partition in range(partitions):
                producer.produce(topic, value_of(partition, number), partition=partition)
            # The wait limits the number of open files.
            if number and number % 50 == 0 or number == segments:
                assert producer.flush(300) == 0
                uploaded = [number - 1] * partitions
                wait_for("the uploads", lambda uploaded=uploaded: time.sleep(0.2) or self.offsets(topic, "latest-tiered") == uploaded, 300)


def value_of(partition, number):
    return f"{partition} {number} ".encode().ljust(1200, b"x")


def metric(node, prefix):
    lines = page(f"http://127.0.0.1:{9640 + node.number}/metrics").splitlines()
    return sum(float(line.split()[-1]) for line in lines if line.startswith(prefix))


def measured(text):
    print(f"measured: {text}", flush=True)


def in_memory(directory):
    directory.mkdir()
    sh(f"mount -t tmpfs tmpfs {directory}")


def main(case, store_in_memory=True):
    machine = Machine(Path(sys.argv[1]))
    # The store must not share the brokers' disk.
    if store_in_memory:
        in_memory(machine.directory / "minio-9000")
    machine.start_store()
    try:
        case(machine)
    except Exception:
        for log in sorted(machine.directory.glob("node*/log")):
            print(log, log.read_text()[-3000:], sep="\n", flush=True)
        traceback.print_exc()
        exit_after_panic()
        # Clients without a broker would delay an ordinary exit.
        os._exit(1)
    exit_after_panic()
    os._exit(0)
