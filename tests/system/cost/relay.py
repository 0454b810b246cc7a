"""Replication through the bucket: three brokers in three racks, and a store with 100 ms for a PUT and 50 ms for a GET.

Usage: relay.py DIRECTORY SCENARIO
"""

import collections
import itertools
import json
import os
import re
import subprocess
import sys
import threading
import time
from pathlib import Path

from cluster import main, measured, metric
from confluent_kafka import Producer
from machine import Machine, sh, wait_for
from proxy import Proxy
from topics import cpu_seconds, peak_megabytes

HERE = Path(__file__).parent
CLIENTS = {
    "java": ["java", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", HERE / "Timed.java"],
    "librdkafka": [sys.executable, HERE / "timed.py"],
    "franz-go": [os.environ.get("FRANZ_TIMED")],
}
DELAYS = {"put": 0.1, "get": 0.05}
RELAYED = "strandline.relay.enable=true"
RATE = 12000
# A broker relays once its mean over ten seconds is high enough.
UNMEASURED, SECONDS = 8, int(os.environ.get("MEASURED_SECONDS", "20"))
# Long enough for one of the trials of direct replication, which come every two minutes.
WHOLE_PERIOD = 122
Run = collections.namedtuple("Run", "p50 p99 longest bytes puts gets cpu")


def start(machine, proxy, properties=""):
    proxy.relay_delays = DELAYS
    # Every packet between brokers: replication, notices and the quorum.
    sh("iptables -w -A INPUT -p tcp -m multiport --ports 9101:9103,9201:9203 -j ACCEPT")
    defaults = "remote.log.manager.task.interval.ms=30000\nlog.retention.check.interval.ms=10000"
    return proxy.cluster(machine, 3, f"broker.rack=zoneNODE\n{defaults}\n{properties}")


def counts(cluster, proxy):
    between = int(sh("iptables -w -L INPUT -v -x -n").splitlines()[2].split()[1])
    return [between, proxy.counts["relay put"] / 3, proxy.counts["relay get"] / 3, sum(map(cpu_seconds, cluster.nodes))]


def begin(cluster, client, topic, partitions, rate=RATE, seconds=SECONDS, settings="tuned"):
    arguments = [cluster.client["bootstrap.servers"], topic, rate, UNMEASURED, seconds, settings]
    variables = {**os.environ, "PARTITIONS": str(partitions)}
    return subprocess.Popen([*CLIENTS[client], *map(str, arguments)], stdout=subprocess.PIPE, text=True, env=variables)


def latencies(producer):
    output, _ = producer.communicate(timeout=300)
    assert producer.returncode == 0, "a produce has failed"
    return list(map(float, output.split()))


def run(cluster, proxy, client, topic, partitions, rate=RATE, seconds=SECONDS, settings="tuned"):
    """The counts are per second. The requests are those of one broker."""
    written = sum(cluster.offsets(topic, "latest"))
    producer = begin(cluster, client, topic, partitions, rate, seconds, settings)
    wait_for("the first record", lambda: sum(cluster.offsets(topic, "latest")) > written)
    time.sleep(UNMEASURED)
    before, began = counts(cluster, proxy), time.monotonic()
    time.sleep(seconds - 2)
    rates = [(after - first) / (time.monotonic() - began) for after, first in zip(counts(cluster, proxy), before, strict=True)]
    result = Run(*latencies(producer), *rates)
    assert sum(cluster.offsets(topic, "latest")) == written + rate * (UNMEASURED + seconds)
    measured(
        f"{topic}, {client}, {rate / 1000} MB/s: p50 {result.p50:.0f} ms, p99 {result.p99:.0f}, at most {result.longest:.0f}; "
        f"{result.bytes / 1e6:.2f} MB/s between brokers, {result.puts:.2f} PUTs and {result.gets:.2f} GETs a second, {result.cpu:.2f} cores"
    )
    return result


def fallbacks(cluster, reason):
    return sum(metric(node, f'strandline_relay_fallbacks_total{{reason="{reason}"}}') for node in cluster.nodes)


def example_bill(share, result):
    """Of the example in COST.md, whose six brokers each have four followers in other zones instead of two."""
    page = (HERE.parents[2] / "docs/COST.md").read_text()
    rows = (re.search(rf"\| \**{row}.*?\| \**([\d ]+)\** \|\n", page) for row in ("total", "cross-zone traffic"))
    total, cross_zone = (int(row[1].replace(" ", "")) for row in rows)
    prices = json.loads((HERE.parents[2] / "terraform/prices.json").read_text())
    requests = 6 * 730 * 3.6 * (result.puts * prices["put_per_1000"] + 2 * result.gets * prices["get_per_1000"])
    return (total - cross_zone * 3 / 4 * (1 - share) + requests) / total


def saving(machine, proxy):
    cluster = start(machine, proxy)
    cluster.create("direct", 12)
    direct = run(cluster, proxy, "java", "direct", 12)
    cluster.tool("kafka-topics", "--delete --topic direct")
    cluster.create("relayed", 12, f"{RELAYED} retention.bytes=50000000 segment.bytes=50000000")
    for client in CLIENTS:
        result = run(cluster, proxy, client, "relayed", 12, seconds=WHOLE_PERIOD)
        share = result.bytes / direct.bytes
        measured(f"{share:.3f} of the bytes of direct replication, and {example_bill(share, result):.3f} of the example's bill")
        assert share <= 0.05 and result.puts <= 4.4 and example_bill(share, result) <= 0.66
    topic = cluster.tier("cost --topic relayed")["topics"][0]
    measured(f"tier cost: the relay saves ${topic['relay_saving_dollars_per_month']:.0f}; {max(map(peak_megabytes, cluster.nodes)):.0f} MB")
    assert topic["relay_saving_dollars_per_month"] > 0
    wait_for("the garbage collection", lambda: time.sleep(1) or not proxy.objects("relay"))


def requests(machine, proxy):
    cluster = start(machine, proxy)
    cluster.create("trickle", 12, RELAYED)
    run(cluster, proxy, "librdkafka", "trickle", 12, rate=100, seconds=5)
    assert proxy.counts["relay put"] == 0 and fallbacks(cluster, "low_rate") > 0
    proxy.store.put_bucket_versioning(Bucket="bucket", VersioningConfiguration={"Status": "Enabled"})
    cluster.create("wide", 1200, RELAYED)
    wait_for("the leaders", lambda: "Leader: none" not in cluster.tool("kafka-topics", "--describe --topic wide"))
    wide = run(cluster, proxy, "java", "wide", 1200)
    assert 0 < wide.puts <= 4.4 and wide.p50 < 2000, "the producer must keep its rate"
    assert "keeps versions" in " ".join(cluster.tier("cost")["relay_notes"])


def scale(machine, proxy):
    """A rate that a debug build sustains."""
    cluster = start(machine, proxy, "strandline.relay.min.bytes.per.second=100000")
    for partitions in (30, 300):
        topic = f"t{partitions}"
        cluster.create(topic, partitions, RELAYED)
        wait_for("the leaders", lambda topic=topic: "Leader: none" not in cluster.tool("kafka-topics", f"--describe --topic {topic}"))
        result = run(cluster, proxy, "java", topic, partitions, rate=2000)
        assert 0 < result.puts <= 4.4 and result.gets <= 2 * 4.4
        assert result.bytes < 0.25 * 2 * 2_000_000, "a quarter of the bytes of direct replication"


def tail(machine: Machine, proxy: Proxy) -> None:
    """One of a hundred PUTs and GETs takes 2.5 s, at a rate that a debug build sustains."""
    cluster = start(machine, proxy, "strandline.relay.min.bytes.per.second=100000")
    proxy.relay_tail = 2.5
    for partitions in (12, 120):
        topic = f"t{partitions}"
        cluster.create(topic, partitions, RELAYED)
        wait_for("the leaders", lambda topic=topic: "Leader: none" not in cluster.tool("kafka-topics", f"--describe --topic {topic}"))
        before = proxy.counts["relay tail"]
        result = run(cluster, proxy, "java", topic, partitions, rate=2000, seconds=60)
        slow = proxy.counts["relay tail"] - before
        samples = (f'strandline_relay_bytes_total{{topic="{topic}",path="{path}"}}' for path in ("relay", "direct"))
        relayed, direct = (sum(metric(node, sample) for node in cluster.nodes) for sample in samples)
        share = relayed / (relayed + direct)
        measured(f"{slow} slow requests: the relay carries {share:.3f} of the bytes; {fallbacks(cluster, 'store'):.0f} store fallbacks")
        assert slow >= 10 and share >= 0.9
        assert result.puts <= 4.4 and result.gets <= 2 * 4.4, "hedges add at most a tenth to the requests"


def untuned(machine: Machine, proxy: Proxy) -> None:
    """Java's defaults at three times the rate that the relay allows, beside a tuned producer that keeps the brokers busy."""
    cluster = start(machine, proxy, "strandline.relay.min.bytes.per.second=100000")
    cluster.create("busy", 12, RELAYED)
    cluster.create("untuned", 1, RELAYED)
    busy = begin(cluster, "java", "busy", 12, rate=3000, seconds=60)
    wait_for("the relay", lambda: time.sleep(0.5) or proxy.counts["relay put"] > 30)
    result = run(cluster, proxy, "java", "untuned", 1, rate=1000, seconds=40, settings="default")
    latencies(busy)
    assert fallbacks(cluster, "slow_client") > 0 and result.longest < 15000, "on the relay, the last record would wait for 100 s"


def neighbour(machine, proxy):
    """A direct topic with its own producer, beside a busy topic that is switched."""
    cluster, p99 = start(machine, proxy), collections.defaultdict(list)
    # No retention: on a disk that discards, deleted segments stall the flushes of whichever round they fall into.
    cluster.create("busy", 12)
    cluster.create("urgent", 3)
    for is_relayed in [False, True] * 3:
        cluster.alter("busy", f"strandline.relay.enable={is_relayed}")
        busy, urgent = begin(cluster, "franz-go", "busy", 12), begin(cluster, "librdkafka", "urgent", 3, 200, settings="default")
        p99[is_relayed].append(round(latencies(urgent)[1]))
        assert (latencies(busy)[0] > 150) == is_relayed
    measured(f"p99 of a direct topic: {sorted(p99[True])[1] / sorted(p99[False])[1]:.2f} beside the relay; {dict(p99)} ms")


def fallback(machine, proxy):
    limit = 24 << 20
    cluster = start(machine, proxy, f"strandline.relay.memory.bytes={limit}")
    cluster.create("untuned", 1, RELAYED)
    result = run(cluster, proxy, "java", "untuned", 1, rate=5000, settings="default")
    assert fallbacks(cluster, "slow_client") > 0 and result.p50 < 1000
    assert "cannot keep up" in " ".join(cluster.tier("cost")["relay_notes"])

    cluster.create("each", 3, RELAYED)
    cluster.create("busy", 12, f"{RELAYED} retention.bytes=50000000 segment.bytes=50000000")
    busy, producer = begin(cluster, "franz-go", "busy", 12, seconds=300), Producer({**cluster.client, "client.id": "in-turn"})
    partitions = itertools.cycle(range(3))

    def is_named():
        """Each connection of this client is idle while it waits for another broker."""
        ends = time.monotonic() + 5
        while time.monotonic() < ends:
            producer.produce("each", bytes(1000), partition=next(partitions))
            assert producer.flush(30) == 0
        return "in-turn" in " ".join(cluster.tier("cost")["relay_notes"])

    measured(f"a synchronous producer to three brokers is replicated directly after {wait_for('its fallback', is_named, 280):.0f} s")
    busy.kill()

    cluster.create("cramped", 1200, RELAYED)
    wait_for("the leaders", lambda: "Leader: none" not in cluster.tool("kafka-topics", "--describe --topic cramped"))
    before = fallbacks(cluster, "slow_client")
    result = run(cluster, proxy, "java", "cramped", 1200, rate=10000, seconds=60, settings="cramped")
    assert fallbacks(cluster, "slow_client") > before and result.p50 < 1000
    cluster.tool("kafka-topics", "--delete --topic cramped")

    cluster.create("hung", 12, RELAYED)
    memory, resumed = [], []

    def relayed_bytes():
        return sum(metric(node, 'strandline_relay_bytes_total{topic="hung",path="relay"}') for node in cluster.nodes)

    def hang():
        wait_for("the relay", lambda: time.sleep(0.5) or relayed_bytes() > 0)
        time.sleep(UNMEASURED)
        proxy.relay_delays, ends = {"put": 60, "get": 60}, time.monotonic() + 60
        while time.monotonic() < ends:
            memory.extend(metric(node, "strandline_relay_memory_bytes") for node in cluster.nodes)
            time.sleep(0.25)
        proxy.relay_delays, before = DELAYS, relayed_bytes()
        resumed.append(wait_for("the relay", lambda: time.sleep(0.5) or relayed_bytes() > before, 30))

    hanging = threading.Thread(target=hang)
    hanging.start()
    run(cluster, proxy, "java", "hung", 12, seconds=85)
    hanging.join()
    measured(f"a store that hangs for 60 s: at most {max(memory) / 1e6:.0f} MB in the relay, which resumes after {resumed[0]:.0f} s")
    assert max(memory) <= limit and fallbacks(cluster, "store") > 0


SCENARIOS = {f"relay_{scenario.__name__}": scenario for scenario in (saving, requests, scale, tail, untuned, neighbour, fallback)}
main(lambda machine: SCENARIOS[sys.argv[2]](machine, Proxy()))
