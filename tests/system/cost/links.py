"""Cluster links: the scale suite, and a benchmark beside MirrorMaker 2.

Usage: links.py DIRECTORY SCENARIO
"""

import json
import os
import random
import signal
import statistics
import subprocess
import sys
import time
from pathlib import Path
from types import SimpleNamespace

from apache_kafka import ADDRESS as SOURCE
from apache_kafka import PORT, java, start_kafka
from cluster import CLIENT, Cluster, main, measured
from confluent_kafka import OFFSET_END, Consumer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from machine import STRANDLINE, page, sh, wait_for
from topics import cpu_seconds, peak_megabytes, producer_of, send

MB = 10**6
LINK = f"strandline.link.old.bootstrap.servers={SOURCE}"
TO_SOURCE = SimpleNamespace(client={**CLIENT, "bootstrap.servers": SOURCE})
RECORD_BYTES = 1000
BENCHMARK_JVM = ("-Xms1g", "-Xmx1g")
IDLE_SECONDS = 60
# Bytes for each partition and second, by the number of topics, which `idle_cost` measured with the broker of commit 7da66b07.
EARLIER_IDLE_BYTES = {200: 513, 2000: 484}
# The long session outlasts the pauses between the rounds.
MIRROR_MAKER = f"""
kafka.bootstrap.servers={SOURCE}
strandline.bootstrap.servers=127.0.0.1:9092
strandline.producer.compression.type=lz4
strandline.session.timeout.ms=300000
strandline.rebalance.timeout.ms=300000
topics=copied
"""


def link(arguments):
    return sh(f"{STRANDLINE} link {arguments} --http 127.0.0.1:9641")


def copied_offsets():
    return sum(mirror["offsets"] for one in json.loads(page("http://127.0.0.1:9641/links") or "[]") for mirror in one["mirrors"])


def loopback_bytes():
    return int(Path("/proc/net/dev").read_text().split("lo:")[1].split()[0])


def scale(machine):
    """The partitions have the same size at N and at 10 N."""
    source = machine.node(4, host="127.0.0.1", voters=(4,)).start()
    cluster, records, work = Cluster(machine, 1, LINK).start(), 500, []
    value, unlinked = os.urandom(RECORD_BYTES), peak_megabytes(cluster.first)
    for count in (100, 1000):
        topic, node = f"t{count}", cluster.first
        source.create_topic(topic, f"--partitions {count}")
        send(producer_of(TO_SOURCE), topic, ((partition, None, value) for partition in range(count) for _ in range(records)))
        cpu, moved = cpu_seconds(node), loopback_bytes()
        link(f"create old --topics {topic}")
        seconds = wait_for("the copy", lambda count=count: time.sleep(0.2) or copied_offsets() == count * records, 300)
        cpu, moved = cpu_seconds(node) - cpu, (loopback_bytes() - moved) / (count * records * RECORD_BYTES)
        idle = loopback_bytes()
        time.sleep(10)
        idle, memory = (loopback_bytes() - idle) / 10, peak_megabytes(node) - unlinked
        assert f"{count * records} equal record(s); 0 offset" in link("verify old")
        began = time.monotonic()
        link("promote old")
        measured(
            f"{count} partitions: copied in {seconds:.1f} s with {cpu:.2f} CPU s, {moved:.2f} bytes moved per byte, {memory:.0f} MB more, "
            f"{idle / 1000:.0f} kB/s when idle, promoted in {time.monotonic() - began:.1f} s"
        )
        assert moved <= 1.2 and memory <= 256
        link("delete old")
        work.append(idle)
    assert work[1] <= 10 * work[0] * 1.2


def source_bytes():
    """The bytes of the packets to and from the source's port, with their headers."""
    return sum(int(line.split()[1]) for line in sh("iptables -w -nvxL INPUT").splitlines()[2:])


def idle_cost(machine):
    """Each topic has one partition with one record. During the measurement, the link is Kafka's only client."""
    start_kafka(machine)
    Cluster(machine, 1, LINK).start()
    for end in ("--sport", "--dport"):
        sh(f"iptables -w -A INPUT -p tcp {end} {PORT}")
    rates, created = {}, 0
    for count in EARLIER_IDLE_BYTES:
        create_topics([f"idle-{number}" for number in range(created, count)])
        if not created:
            link("create old --topics 'idle-.*'")
        created = count
        wait_for("the copy", lambda count=count: time.sleep(2) or copied_offsets() == count, 600)
        # The requests that follow the last status and the new mirrors are not those of an idle link.
        time.sleep(15)
        before, began = source_bytes(), time.monotonic()
        time.sleep(IDLE_SECONDS)
        rates[count] = (source_bytes() - before) / (time.monotonic() - began) / count
        measured(f"{count} topics: an idle link moves {rates[count]:.1f} bytes for each partition and second")
    # A link that has stopped would be cheap too.
    send(producer_of(TO_SOURCE), "idle-1999", [(0, None, b"late")])
    wait_for("a record after the idle time", lambda: time.sleep(1) or copied_offsets() == created + 1, 30)
    assert 0 < rates[2000] <= rates[200], rates
    assert all(rates[count] <= earlier / 2 for count, earlier in EARLIER_IDLE_BYTES.items()), rates


def create_topics(names):
    """Creates the topics at the source, and writes one record to each. Both clients disconnect at the return."""
    admin, producer = AdminClient(TO_SOURCE.client), producer_of(TO_SOURCE)
    for future in admin.create_topics([NewTopic(name, 1) for name in names], request_timeout=120).values():
        future.result()
    for name in names:
        producer.produce(name, b"first")
    assert producer.flush(300) == 0


def orders(count):
    """JSON that lz4 shrinks to about a fifth."""
    rng = random.Random(1)

    def order():
        items = [{"sku": f"sku-{rng.randrange(10**6)}", "quantity": rng.randrange(9), "state": "packed"} for _ in range(20)]
        return json.dumps({"id": rng.getrandbits(64), "items": items}).encode()[:RECORD_BYTES]

    values = [order() for _ in range(20000)]
    return ((number // 100 % 12, None, values[number % len(values)]) for number in range(count))


def end_of(consumer):
    ends = consumer.offsets_for_times([TopicPartition("copied", partition, OFFSET_END) for partition in range(12)], 30)
    return sum(end.offset for end in ends)


def copy(consumer, end, begin, workers):
    """The seconds from the first record to the last, and the CPU seconds of `workers`."""
    cpu, before = sum(map(cpu_seconds, workers)), end_of(consumer)
    begin()
    wait_for("the first record", lambda: end_of(consumer) > before, 300)
    first = end_of(consumer)
    seconds = wait_for("the last record", lambda: end_of(consumer) >= end, 300)
    return seconds * (end - before) / (end - first), sum(map(cpu_seconds, workers)) - cpu


def speed(machine):
    """The link and MirrorMaker copy the same records in turn, each into a broker of its own. Two rounds warm up."""
    records = int(os.environ.get("MEGABYTES", "2000")) * MB // RECORD_BYTES
    start_kafka(machine, jvm=BENCHMARK_JVM)
    linked, other = (machine.node(number, LINK, "127.0.0.1", (number,)).start() for number in (1, 2))
    create = f"{STRANDLINE} kafka-topics --create --partitions 12 --bootstrap-server"
    sh(f"{create} {SOURCE} --topic copied && {create} {other.address} --topic copied")
    sh(f"{create} {SOURCE} --topic timed --config message.timestamp.type=LogAppendTime")
    shipped = (Path(__file__).parents[3] / "config/mirror-maker.properties").read_text()
    properties = machine.directory / "mirror-maker.properties"
    properties.write_text(shipped.replace("factor=3", "factor=1") + MIRROR_MAKER)
    maker = java(machine, "mirror-maker", "org.apache.kafka.connect.mirror.MirrorMaker", properties, jvm=BENCHMARK_JVM)
    link("create old --topics 'copied|timed'")
    producer = producer_of(TO_SOURCE, {"compression.type": "lz4", "linger.ms": 20})
    send(producer, "copied", orders(1200))
    ours, theirs = (Consumer({**CLIENT, "bootstrap.servers": node.address, "group.id": "unused"}) for node in (linked, other))
    wait_for("both copies", lambda: copied_offsets() == 1200 and end_of(theirs) == 1200, 120)
    rounds = []
    for number in range(1, 6):
        link("pause old")
        maker.process.send_signal(signal.SIGSTOP)
        send(producer, "copied", orders(records))
        os.sync()
        end = 1200 + number * records
        own = copy(ours, end, lambda: link("resume old"), [linked])
        rounds.append(own + copy(theirs, end, lambda: maker.process.send_signal(signal.SIGCONT), [other, maker]))
    maker.process.kill()
    raw = json.loads(sh(f"{os.environ['LOAD']} fetch {SOURCE} copied --partitions 12 --records {end}"))
    stored = raw["mb"] * records / end
    os.sync()
    began = time.monotonic()
    sh(f"dd if=/dev/zero of={machine.directory}/raw bs=1M count={stored * MB / 2**20:.0f} conv=fsync status=none")
    disk = time.monotonic() - began

    def median(figure):
        return statistics.median(figure(*one) for one in rounds[2:])

    measured(f"{stored:.0f} MB of batches: the link {stored / median(lambda own, *_: own):.0f} MB/s, the disk {stored / disk:.0f} MB/s")
    measured(f"throughput: {median(lambda own, _, seconds, __: seconds / own):.2f} of MirrorMaker's")
    measured(f"CPU time: {median(lambda _, own, __, cpu: own / cpu):.2f} of that of MirrorMaker and its target")
    measured(f"rounds, as seconds and CPU seconds of each: {[[round(figure, 1) for figure in one] for one in rounds]}")
    lag(ours)


def lag(consumer):
    """From the source's append to a consumer of the mirror."""
    consumer.assign([TopicPartition("timed", partition, 0) for partition in range(12)])
    arguments = f"produce {SOURCE} timed --rate 10000 --size {RECORD_BYTES} --warmup 0 --duration 30 --linger 5"
    load, lags = subprocess.Popen([os.environ["LOAD"], *arguments.split()], stdout=subprocess.PIPE), []
    while (messages := consumer.consume(1000, 0.005 if load.poll() is None else 3)) or load.poll() is None:
        lags += [time.time() * 1000 - message.timestamp()[1] for message in messages if load.poll() is None]
    assert load.returncode == 0 and len(lags) > 280000
    shares = statistics.quantiles(lags, n=100)
    measured(f"lag at 10 MB/s: p50 {shares[49]:.0f} ms, p99 {shares[98]:.0f} ms")


main(lambda machine: {"link": scale, "link_idle": idle_cost, "link_speed": speed}[sys.argv[2]](machine))
