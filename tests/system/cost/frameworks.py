"""Flink and Kafka Streams read history from the bucket, with 50 ms before the first byte of each GET.

Usage: frameworks.py DIRECTORY flink|kafka_streams
"""

import os
import socket
import statistics
import struct
import subprocess
import sys
import time
from pathlib import Path

from cluster import Cluster, main, measured
from machine import Machine
from proxy import Proxy
from topics import REMOTE, cpu_by_program, cpu_since, offload, producer_of

FIRST_BYTE = 0.05
RECORD_BYTES = 1000
INPUTS, RECORDS = 32, 16000
ROUNDS = 3
# The record with the number N has this timestamp plus N.
EPOCH = int(time.time() - 3600) * 1000
SETTINGS = "strandline.remote.bundle.segment.bytes=0\nstrandline.remote.cache.bytes=0\ngroup.initial.rebalance.delay.ms=0"


def fill(cluster: Cluster, inputs: list[tuple[str, int]], records: int) -> None:
    """Each value begins with the index of its input and its own number."""
    producer, padding = producer_of(cluster, {"batch.size": 16384}), os.urandom(RECORD_BYTES - 8)
    for index, (topic, partition) in enumerate(inputs):
        for number in range(records):
            producer.produce(topic, struct.pack(">II", index, number) + padding, partition=partition, timestamp=EPOCH + number)
        assert producer.flush(300) == 0


def run(cluster: Cluster, proxy: Proxy, program: str, *arguments: object) -> list[float]:
    """Runs a program on a broker with empty caches, and returns the seconds that it prints."""
    cluster.first.stop()
    cluster.first.start()
    proxy.downloaded, proxy.delay = 0, lambda _number: FIRST_BYTE
    command = ["java", "-Xmx2g", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", program, cluster.first.address, *map(str, arguments)]
    cpu = cpu_by_program()
    output = subprocess.run(command, check=True, timeout=300, stdout=subprocess.PIPE).stdout
    proxy.delay = lambda _number: 0
    seconds = [float(number) for number in output.split()]
    measured(f"{program}: {seconds[-1]:.2f} s; CPU time beside the client: {cpu_since(cpu)}")
    return seconds


def report(title: str, proxy: Proxy, seconds: float, control_seconds: float, part: float = 1) -> bool:
    """Prints the figures, and returns whether they meet their targets. The seconds are those of a part of the records."""
    delivered = INPUTS * RECORDS * RECORD_BYTES
    speed, downloaded = control_seconds / seconds, proxy.downloaded / delivered
    measured(f"{title}: {delivered * part / seconds / 1e6:.0f} MB/s, {speed:.2f} of the control's speed, {downloaded:.2f} downloaded")
    return speed >= 0.7 and downloaded <= 1.3


def flink(cluster: Cluster, proxy: Proxy) -> None:
    """Alignment slows Flink itself, so the control is the slower of an aligned local job and an unaligned remote one.

    The speed is that of the first three quarters. Near the end, a fetch that has only finished partitions waits for
    `fetch.max.wait.ms`, and the consumer sends no other meanwhile. These waits do not grow with the replay.
    """

    def job(topic: str, partitions: int, records: int, first: int, drift_ms: int) -> list[float]:
        return run(cluster, proxy, "FlinkReplay", topic, partitions, records, first, EPOCH + first, drift_ms)

    def replay(title: str, drift_ms: int) -> float:
        rounds = [job("aligned", INPUTS, RECORDS, 0, drift_ms) for _ in range(ROUNDS)]
        three_quarters, whole = map(statistics.median, zip(*rounds, strict=True))
        measured(f"Flink, {title}: {three_quarters:.2f} s for three quarters, {whole:.2f} s for all records")
        return three_quarters

    cluster.create("aligned", INPUTS, f"{REMOTE} flush.messages=1000000000")
    fill(cluster, [("aligned", partition) for partition in range(INPUTS)], RECORDS)
    local = replay("aligned from the log", 200)
    offload(cluster, "aligned")
    unaligned = replay("unaligned from the bucket", 0)
    aligned = replay("aligned from the bucket", 200)
    is_met = report("Flink with watermark alignment", proxy, aligned, max(local, unaligned), 0.75)
    cluster.create("wide", 1000, f"{REMOTE} flush.messages=1000000000")
    fill(cluster, [("wide", partition) for partition in range(1000)], 500)
    offload(cluster, "wide")
    began = time.monotonic()
    job("wide", 1000, 500, 450, 0)
    seconds = time.monotonic() - began
    measured(f"Flink from a timestamp in 1 000 partitions: {seconds:.1f} s with all starts, {proxy.downloaded / 1e6:.0f} MB downloaded")
    # A seek may cost 300 kB a partition, and a read twice the 50 records that it returns.
    assert proxy.downloaded <= 1000 * (300_000 + 2 * 50 * RECORD_BYTES), "the seek has downloaded too much"
    assert is_met, "the aligned job has missed a target"


def kafka_streams(cluster: Cluster, proxy: Proxy) -> None:
    """Streams always reads in time order, so the control is the same job on local segments."""
    topics = [f"input-{number}" for number in range(INPUTS)]
    for topic in topics:
        cluster.create(topic, 1, f"{REMOTE} flush.messages=1000000000")
    fill(cluster, [(topic, 0) for topic in topics], RECORDS)
    job = ("StreamsReplay", "input-", INPUTS, RECORDS, Path(sys.argv[1]) / "state")

    def replay() -> float:
        return statistics.median(run(cluster, proxy, *job)[0] for _ in range(ROUNDS))

    local = replay()
    for topic in topics:
        cluster.alter(topic, "segment.ms=100")
    for topic in topics:
        offload(cluster, topic)
    assert report("Kafka Streams", proxy, replay(), local)


CASES = {"flink": ("FlinkReplay", flink), "kafka_streams": ("StreamsReplay", kafka_streams)}


def case(machine: Machine) -> None:
    program, scenario = CASES[sys.argv[2]]
    # Flink loads the classes of a job again, so they must be files.
    subprocess.run(["javac", "-proc:none", "-d", machine.directory, Path(__file__).with_name(f"{program}.java")], check=True)
    os.environ["CLASSPATH"] += f":{machine.directory}"
    # Flink's cluster looks up the name of its host.
    machine.set_hosts(f"127.0.0.1 {socket.gethostname()}")
    proxy = Proxy()
    scenario(proxy.cluster(machine, 1, SETTINGS), proxy)


main(case)
