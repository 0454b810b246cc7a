"""The size, the CPU time and the speed of Parquet segments, beside plain segments in the same run.

Usage: parquet_figures.py DIRECTORY CASE
"""

import collections
import itertools
import os
import re
import subprocess
import sys
import time
from pathlib import Path
from statistics import median

from cluster import main, measured, metric
from parquet_readers import CACHE
from parquet_streams import STREAMS, generate, produce
from parquet_topics import (
    NO_BUNDLES,
    PARQUET,
    PROPERTIES,
    convert,
    convert_back,
    converted_bytes,
    objects_of,
    predicted_bytes,
    status_of,
    wait_for_table,
)
from proxy import Proxy
from topics import REMOTE, cpu_seconds, offload

HERE = Path(__file__).parent
MB = 10**6
GB = 10**9
PARTITIONS = 6
CODECS = ["none", "lz4"]
SAMPLE_BYTES = 30 * MB
ENCODED = "strandline_remote_parquet_input_bytes_total"
# Of a stream with one codec. The CPU seconds are those for a GB of plain segments.
Result = collections.namedtuple("Result", "ratio prediction encoding_cpu replay_cpu")


def start(machine, proxy):
    return proxy.cluster(machine, 1, f"{PROPERTIES}\n{NO_BUNDLES}\nstrandline.remote.cache.bytes=0")


def fill(cluster, loads):
    for topic, *_ in loads:
        cluster.create(topic, PARTITIONS, f"{REMOTE} flush.messages=1000000000")
    produce(cluster, loads)
    for topic, *_ in loads:
        offload(cluster, topic)
        # A short `segment.ms` would also start merges.
        cluster.alter(topic, "segment.ms=604800000")


def timed(cluster, job):
    """The seconds that `job` takes, and the broker's CPU seconds."""
    began = time.monotonic()
    cpu = cpu_seconds(cluster.first)
    job()
    return time.monotonic() - began, cpu_seconds(cluster.first) - cpu


def replay(cluster, topic):
    """With franz-go."""
    command = [CACHE / "bin/reader", cluster.first.address, topic, str(sum(cluster.offsets(topic, "latest")))]
    return timed(cluster, lambda: subprocess.run(command, stdout=subprocess.DEVNULL, check=True, timeout=300))


def spread(values):
    return f"{median(values):.2f} ({min(values):.2f} to {max(values):.2f})"


def example_bill(ratio, encoding_cpu, replay_cpu):
    """The example of COST.md with the relay and a year of retention: the dollars without and with Parquet, and those for CPU time."""
    page = (HERE.parents[2] / "docs/COST.md").read_text()
    patterns = [r"lowers the total to \$([\d ]*\d)", r"\| bucket: .*\| ([\d ]+) \|"]
    patterns += [r"retention is (\d+) days", r"write (\d+) MB/s", r"730 × ([\d.]+)"]
    total, bucket, days, rate, instance_hour = (float(re.search(pattern, page)[1].replace(" ", "")) for pattern in patterns)
    year = bucket * 365 / days
    # A tenth is read again, and an m7g.xlarge has four cores.
    cpu = rate * MB / GB * (encoding_cpu + replay_cpu / 10) * 730 * instance_hour / 4
    return total - bucket + year, total - bucket + year * ratio + cpu, cpu


def parquet_sizes(machine, proxy):
    cluster = start(machine, proxy)
    results = {}
    files = {stream: generate(machine.directory, stream, SAMPLE_BYTES) for stream in [*STREAMS, "random_values"]}
    fill(cluster, [(f"{stream}-{codec}", codec, files[stream], 1) for stream, codec in itertools.product(files, CODECS)])
    for stream, codec in itertools.product(files, CODECS):
        topic = f"{stream}-{codec}"
        plain = objects_of(cluster, proxy, topic)
        plain_bytes = sum(plain.values())
        predicted = predicted_bytes(cluster, topic)
        _, encoding_cpu = timed(cluster, lambda topic=topic: convert(cluster, topic))
        stored = converted_bytes(cluster, proxy, topic, plain.keys())
        _, replay_cpu = replay(cluster, topic)
        result = Result(stored / plain_bytes, predicted / stored, encoding_cpu / plain_bytes * GB, replay_cpu / plain_bytes * GB)
        results[stream, codec] = result
        measured(
            f"{stream}, {codec}: {result.ratio:.3f} of {plain_bytes / MB:.1f} MB; --what-if {result.prediction:.3f}; "
            f"CPU s for a GB of plain segments: conversion {result.encoding_cpu:.1f}, replay {result.replay_cpu:.1f}"
        )
    typical = Result(*map(median, zip(*(results[stream, "lz4"] for stream in STREAMS), strict=True)))
    before, after, cpu = example_bill(typical.ratio, typical.encoding_cpu, typical.replay_cpu)
    measured(f"the example at the median of {typical.ratio:.3f}: ${after:.0f} of ${before:.0f}, or {after / before:.3f}; CPU ${cpu:.0f}")
    limits = {key: 1.02 if key[0] == "random_values" else {"none": 0.4, "lz4": 0.7}[key[1]] for key in results}
    missed = {key: result for key, result in results.items() if result.ratio > limits[key] or abs(result.prediction - 1) > 0.15}
    assert not missed and after / before <= 0.6, missed


def parquet_speed(machine, proxy):
    """The same 300 MB of JSON in both formats. The store sends 100 MB/s, and its first byte after 50 ms."""
    cluster = start(machine, proxy)
    node = cluster.first
    repetitions = 10
    gigabytes = repetitions * SAMPLE_BYTES / GB
    clicks = generate(machine.directory, "json_clicks", SAMPLE_BYTES)
    speedups = {}
    for codec in CODECS:
        topics = [f"plain-{codec}", f"parquet-{codec}"]
        for topic, configs in zip(topics, ["", PARQUET], strict=True):
            cluster.create(topic, PARTITIONS, f"{REMOTE} flush.messages=1000000000 {configs}")
        produce(cluster, [(topic, codec, clicks, repetitions) for topic in topics])
        uploads = [timed(cluster, lambda topic=topic: offload(cluster, topic))[1] / gigabytes for topic in topics]
        wait_for_table(cluster, topics[1])
        runs = {topic: [] for topic in topics}
        for _ in range(3):
            for topic in topics:
                # A restart empties the cache.
                node.stop()
                node.start()
                proxy.delay, proxy.bytes_per_second = lambda _number: 0.05, 100 * MB
                runs[topic].append(replay(cluster, topic))
                proxy.delay, proxy.bytes_per_second = lambda _number: 0, None
        for topic, upload_cpu in zip(topics, uploads, strict=True):
            seconds, cpu = map(median, zip(*runs[topic], strict=True))
            speed = gigabytes * 1000 / seconds
            measured(f"{topic}: {speed:.0f} MB/s of values; CPU s/GB: upload {upload_cpu:.1f}, replay {cpu / gigabytes:.1f}")
            cluster.tool("kafka-topics", f"--delete --topic {topic}")
        speedups[codec] = [plain[0] / parquet[0] for plain, parquet in zip(*runs.values(), strict=True)]
        measured(f"{codec}: Parquet has {spread(speedups[codec])} times the speed of plain segments")
    assert median(speedups["none"]) >= 1


def p99_of(cluster, topic):
    """Of librdkafka with default settings, at 2 000 records a second."""
    command = [sys.executable, HERE / "timed.py", cluster.first.address, topic, "2000", "1", "8", "default"]
    return float(subprocess.check_output(command, env={**os.environ, "PARTITIONS": str(PARTITIONS)}, timeout=180).split()[1])


def parquet_latency(machine, proxy):
    """A producer writes a Parquet topic during a conversion. In the control, it writes a plain topic and nothing is converted."""
    cluster = start(machine, proxy)
    clicks = generate(machine.directory, "json_clicks", SAMPLE_BYTES)
    for topic, configs in [("plain", ""), ("parquet", PARQUET)]:
        cluster.create(topic, PARTITIONS, f"remote.storage.enable=true segment.bytes={1 << 20} {configs}")
    cluster.create("history", PARTITIONS, f"{REMOTE} flush.messages=1000000000 segment.bytes={16 << 20}")
    produce(cluster, [("history", "lz4", clicks, 40)])
    offload(cluster, "history")
    cluster.alter("history", "segment.ms=604800000")
    ratios = []
    for _ in range(5):
        # The writeback of the work before would count as the producer's latency.
        os.sync()
        control = p99_of(cluster, "plain")
        encoded = metric(cluster.first, ENCODED)
        cluster.alter("history", PARQUET)
        beside = p99_of(cluster, "parquet")
        encoded = metric(cluster.first, ENCODED) - encoded
        status = status_of(cluster, "history")
        assert 0 < status["parquet_segments"] < status["segments"], f"the conversion must last for the whole measurement: {status}"
        convert_back(cluster, "history")
        ratios.append(beside / control)
        measured(f"p99 {beside:.1f} ms beside the encoding of {encoded / MB:.0f} MB, and {control:.1f} ms without")
    measured(f"the p99 is {spread(ratios)} times the control's")
    assert median(ratios) <= 1.2


CASES = {case.__name__: case for case in (parquet_sizes, parquet_speed, parquet_latency)}
main(lambda machine: CASES[sys.argv[2]](machine, Proxy()))
