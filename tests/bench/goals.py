"""The goals for speed, from one run: a line for each, with its target, its figure, and whether it is met.

Every figure beside Kafka is that of a warm Kafka 4.3.1 on the same machine.
"""

import json
import os
import pathlib
import resource
import statistics
import subprocess
import tempfile
import threading
import time

from peers import FRANZ, TICKS, Broker, Cluster, Late, Minio, wait_until

KAFKA, UNFLUSHED, FLUSHED = "kafka", "strandline", "flushed"
CODECS = ("none", "lz4", "snappy", "zstd", "gzip")
RATE = 5000
ROUNDS = 3


def until_warm(cost):
    """Repeats a step until its cost has not fallen three times in a row, as that of a JVM does for a while; gives the last figures."""
    least, figures = cost()
    quiet = 0
    for _ in range(30):
        spent, figures = cost()
        quiet = quiet + 1 if spent > least * 0.97 else 0
        least = min(least, spent)
        if quiet == 3:
            break
    return figures


def summary(figures):
    """The median of one figure or of one for each round, and their range as text."""
    figures = figures if isinstance(figures, list) else [figures]
    return statistics.median(figures), f"  {min(figures):.3f} to {max(figures):.3f}" if len(figures) > 1 else ""


def cpu_ticks():
    """The machine's user, nice, system, idle, iowait, irq, softirq and steal time."""
    return list(map(int, pathlib.Path("/proc/stat").read_text().split("\n")[0].split()[1:9]))


class Table:
    """Prints each line as soon as it is known."""

    def __init__(self):
        self.missed = self.lines = 0

    def add(self, name, figures, limit, at_least=False):
        """`figures`: one, or one of each round; their median counts."""
        figure, spread = summary(figures)
        met = figure >= limit if at_least else figure <= limit
        self.lines += 1
        self.missed += not met
        print(f"{'met' if met else 'MISSED':<7}{name:<70}{'≥' if at_least else '≤'} {limit:<8g}{figure:>10.3f}{spread}", flush=True)

    @staticmethod
    def note(name, figures):
        """A figure without a target; `figures` as for `add`."""
        figure, spread = summary(figures)
        print(f"{'':<7}{name:<80}{figure:>10.3f}{spread}", flush=True)


class Steal:
    """The share of the CPU time that a hypervisor gives to other guests, from now on."""

    def __init__(self):
        self.began = cpu_ticks()

    def report(self):
        spent = [now - was for now, was in zip(cpu_ticks(), self.began)]
        return f"steal time: {spent[-1] / sum(spent):.1%}"


def machine():
    """Processor seconds that everybody has spent."""
    user, nice, system, _, _, *interrupts, _ = cpu_ticks()
    return (user + nice + system + sum(interrupts)) / TICKS


def clients():
    """Processor seconds of the loads that have ended."""
    spent = resource.getrusage(resource.RUSAGE_CHILDREN)
    return spent.ru_utime + spent.ru_stime


def spend(broker, commands):
    """Runs loads at once: MB/s, and the processor seconds of broker, clients and others for each GB."""
    before, began = (broker.cpu(), clients(), machine()), time.monotonic()
    running = [subprocess.Popen(command, stdout=subprocess.PIPE, text=True) for command in commands]
    megabytes = sum(json.loads(one.communicate()[0])["mb"] for one in running)
    seconds = time.monotonic() - began
    own, client, all_of_them = (now - was for now, was in zip((broker.cpu(), clients(), machine()), before))
    spent = {"broker": own, "client": client, "others": max(0, all_of_them - own - client)}
    return {"MB/s": megabytes / seconds} | {who: cpu / megabytes * 1000 for who, cpu in spent.items()}


def warm(broker, *load):
    """MB/s and processor seconds for each GB, once the broker is warm."""

    def step():
        before = broker.cpu()
        figures = broker.load(*load)
        cpu = (broker.cpu() - before) / figures["mb"] * 1000
        return cpu, (figures["mb_per_s"], cpu)

    return until_warm(step)


class Probe:
    """Appends the bytes of RATE records a second to a file that does not grow, and flushes each: what the disk of the brokers gives."""

    def __enter__(self):
        self.stop, self.times = threading.Event(), []
        self.thread = threading.Thread(target=self.run)
        self.thread.start()
        return self

    def run(self):
        with tempfile.TemporaryFile() as file:
            file.write(bytes(16 << 20))
            os.fsync(file.fileno())
            at, piece = 0, bytes(RATE * 1024 // 1000)
            while not self.stop.wait(0.001):
                began = time.monotonic()
                os.pwrite(file.fileno(), piece, at)
                os.fdatasync(file.fileno())
                self.times.append((time.monotonic() - began) * 1000)
                at = (at + len(piece)) % (15 << 20)

    def __exit__(self, *_):
        self.stop.set()
        self.thread.join()

    def p99(self):
        return statistics.quantiles(self.times, n=100)[98]


def in_turn(brokers, load):
    """Warms every contestant up, then lets them take turns; the figures of each round."""
    found = {kind: [] for kind in brokers}

    def step(broker):
        figures = spend(broker, load(broker))
        return figures["broker"], figures

    for broker in brokers.values():
        until_warm(lambda broker=broker: step(broker))
    for _ in range(ROUNDS):
        for kind, broker in brokers.items():
            found[kind].append(spend(broker, load(broker)))
    return found


def ratios(found, kind, figure):
    """One kind beside Kafka, round by round."""
    return [ours[figure] / kafkas[figure] for ours, kafkas in zip(found[kind], found[KAFKA])]


def beside_kafka(table, megabytes):
    """All contestants run at the same time, and one of them is loaded at a time."""
    brokers = {kind: Broker(kind) for kind in (KAFKA, UNFLUSHED, FLUSHED)}
    for broker in brokers.values():
        # The ready-made batches have old timestamps.
        broker.create_topic("small", 1000, retention_ms=-1)
        for topic in (*CODECS, "franz", "paced"):
            broker.create_topic(topic, 6, retention_ms=-1)
        # When this ends, every partition has its leader.
        broker.perf_produce("paced", 1000)
        broker.warm_up("produce", "paced", "--rate", RATE)

    def compare(name, load, most_cpu, least_rate=None):
        found = in_turn(brokers, load)
        for kind, rounds in found.items():
            medians = {figure: statistics.median(r[figure] for r in rounds) for figure in rounds[0]}
            print(f"       {name}, {kind}: " + ", ".join(f"{figure} {median:.2f}" for figure, median in medians.items()), flush=True)
        table.note(f"{name}, default: CPU time / Kafka's", ratios(found, FLUSHED, "broker"))
        table.note(f"{name}, default: MB/s / Kafka's", ratios(found, FLUSHED, "MB/s"))
        table.add(f"{name}, unflushed: CPU time / Kafka's", ratios(found, UNFLUSHED, "broker"), most_cpu)
        if least_rate:
            table.add(f"{name}, unflushed: MB/s / Kafka's", ratios(found, UNFLUSHED, "MB/s"), least_rate, at_least=True)
        return found

    def ours(*load):
        return lambda broker: [broker.load_command(*load)]

    def franz(mode, topic, *flags):
        return lambda broker: [[str(FRANZ), mode, broker.bootstrap, topic, *map(str, flags)]]

    for codec in CODECS:
        load = ours("raw-produce", codec, "--codec", codec, "--megabytes", megabytes)
        limits = (0.35, 1.3) if codec == "none" else (0.6, 1.2)
        found = compare(f"produce 1 KiB, {codec}", load, *limits)
        if codec in ("none", "lz4"):
            table.add(f"flushed, {codec}: MB/s / unflushed Kafka's", ratios(found, FLUSHED, "MB/s"), 1.0, at_least=True)
            compare(f"the same by franz-go, {codec}", franz("produce", "franz", "-codec", codec, "-megabytes", megabytes), *limits)
    records = ("--partitions", 6, "--records", megabytes * 900)
    compare("read from the page cache", ours("fetch", "none", *records), 0.6, 1.1)
    compare("the same by franz-go", franz("consume", "franz", "-megabytes", megabytes), 0.6, 1.1)
    compare("four readers of the same", lambda broker: [broker.load_command("fetch", "none", *records)] * 4, 0.6, 1.1)
    small = ("--partitions", 1000, "--size", 100, "--batch", 1000, "--connections", 4, "--megabytes", megabytes // 10)
    compare("produce 100 B to 1 000 partitions", ours("raw-produce", "small", *small), 0.3)
    compare("the same by 16 producers of franz-go", franz("produce", "small", "-size", 100, "-producers", 16, "-megabytes", megabytes // 10), 0.4)
    paced(table, brokers)
    for kind, broker in brokers.items():
        table.note(f"resident memory, {kind} (MB)", broker.resident())
    table.add("resident memory (MB)", max(brokers[kind].resident() for kind in (UNFLUSHED, FLUSHED)), 64)
    for broker in brokers.values():
        broker.stop()


def paced(table, brokers):
    """Latencies at a rate that every contestant can hold."""
    found = {kind: [] for kind in brokers}
    for _ in range(ROUNDS):
        for kind, broker in brokers.items():
            before, began = broker.cpu(), time.monotonic()
            with Probe() as probe:
                figures = broker.load("produce", "paced", "--rate", RATE, "--warmup", 5, "--duration", 15)
            figures["cores"] = (broker.cpu() - before) / (time.monotonic() - began)
            figures["disk"] = probe.p99()
            found[kind].append(figures)
    for kind, rounds in found.items():
        for figure in ("p50_ms", "p99_ms", "p999_ms", "cores", "disk"):
            table.note(f"5 000/s, {kind}: {figure}", [r[figure] for r in rounds])
    table.add("acknowledgement at 5 000/s: p99 / Kafka's", ratios(found, UNFLUSHED, "p99_ms"), 0.35)
    table.add("acknowledgement at 5 000/s: p99.9 / Kafka's", ratios(found, UNFLUSHED, "p999_ms"), 0.25)
    table.add("5 000/s: cores", [r["cores"] for r in found[UNFLUSHED]], 0.15)
    table.add("flushed, 5 000/s: p99 (ms)", [r["p99_ms"] for r in found[FLUSHED]], 8)
    table.add("flushed, 5 000/s: p99 / that of a bare fdatasync beside it", [r["p99_ms"] / r["disk"] for r in found[FLUSHED]], 1.5)
    active = ("small", "--producers", 4, "--rate", 20000, "--warmup", 5, "--duration", 15, "--linger", 5)
    rounds = [brokers[FLUSHED].load("produce", *active)["p99_ms"] for _ in range(ROUNDS)]
    table.add("flushed, 20 000/s to 1 000 partitions, linger 5 ms: p99 (ms)", rounds, 20)


def cold(table, megabytes, fill_cold):
    """First reads of cold records, beside parallel GETs of the same bytes, from a store that is near and from one whose answers come late."""
    minio = Minio()

    def read(store, megabytes, segment_bytes):
        """MB/s and GETs of two reads, and MB/s of the store itself."""
        broker = Broker(FLUSHED, store, tiered=True)
        records = fill_cold(broker, megabytes, 6, segment_bytes=segment_bytes)

        def gets():
            counted = broker.metrics("strandline_remote_requests_total")
            return sum(n for labels, n in counted.items() if 'op="get"' in labels)

        if store is not minio:
            store.begin()
        asked, rates = [gets()], []
        for _ in range(2):
            rates.append(broker.load("fetch", "cold", "--records", records, "--partitions", 6)["mb_per_s"])
            asked.append(gets())
        raw = subprocess.run([str(broker.binary()), "tier", "measure", broker.config, "--json"], check=True, capture_output=True, text=True)
        broker.stop()
        return rates, [after - before for before, after in zip(asked, asked[1:])], json.loads(raw.stdout)["mb_per_s"]

    rates, gets, raw = read(minio, megabytes, 64 << 20)
    table.add("first remote read, segments of 64 MiB / parallel ranged GETs", rates[0] / raw, 0.85, at_least=True)
    table.add("GETs of a second read / of the first", gets[1] / gets[0], 0.05)
    late = Late(minio, 0.02)
    rates, _, raw = read(late, megabytes, 64 << 20)
    table.add("the same, 20 ms later", rates[0] / raw, 0.85, at_least=True)
    late.stop()
    rates, _, _ = read(minio, 250, 16 << 20)
    table.add("first remote read of 250 MB, segments of 16 MiB (MB/s)", rates[0], 600, at_least=True)
    minio.stop()


def by_partitions(table, megabytes):
    """The cost of the same records in 10 partitions and in 10 000."""
    broker = Broker(FLUSHED, properties=["log.flush.offset.checkpoint.interval.ms=1000"])
    spent = {}

    def consumed(topic):
        """Kafka's consumer has a fetch session, as every client has that reads thousands of partitions."""
        before = broker.cpu()
        broker.perf_consume(f"{topic}0", megabytes * 900)
        cpu = (broker.cpu() - before) / (megabytes * 0.9 * 1.024) * 1000
        return cpu, cpu

    def is_quiet():
        before = broker.cpu()
        time.sleep(3)
        return broker.cpu() - before < 0.1

    for partitions in (10, 10_000):
        topic = f"of{partitions}"
        broker.load("create", topic, "--topics", 1, "--partitions", partitions)
        each = ("--partitions", partitions)
        produce = ("raw-produce", f"{topic}0", *each, "--batch", 16 << 10, "--megabytes", megabytes)
        broker.load(*produce)
        # Each partition notes its first leader on the disk, once.
        wait_until("the first checkpoints are written", is_quiet)
        _, produced = warm(broker, *produce)
        spent[partitions] = produced, until_warm(lambda: consumed(topic))
    for at, name in enumerate(("produced", "consumed")):
        table.add(f"CPU time per GB {name}: 10 000 partitions / 10", spent[10_000][at] / spent[10][at], 1.5)
    broker.stop()


def many(table, partitions, created_s, in_sync_s, resident_mb, cores):
    """Partitions with three replicas on three nodes that do nothing."""
    cluster = Cluster(FLUSHED)

    def in_sync():
        lagging, known = cluster.lagging()
        return lagging == 0 and known >= partitions

    name = f"{partitions:,} x 3".replace(",", " ")
    began = time.monotonic()
    cluster.first.load("create", "t", "--topics", partitions // 100, "--partitions", 100)
    wait_until("every replica is in sync", in_sync, 300)
    table.add(f"{name}: created and in sync (s)", time.monotonic() - began, created_s)
    time.sleep(10)
    before, idle = [b.cpu() for b in cluster.brokers], time.monotonic()
    time.sleep(10)
    spent = [b.cpu() - was for b, was in zip(cluster.brokers, before)]
    table.add(f"{name}: cores of an idle node", max(spent) / (time.monotonic() - idle), cores)
    descriptors = max(len(os.listdir(f"/proc/{b.process.pid}/fd")) for b in cluster.brokers)
    table.add(f"{name}: file descriptors of a node", descriptors, 4000)
    node = cluster.brokers[1]
    node.process.terminate()
    node.process.wait(60)
    began = time.monotonic()
    node.launch()
    wait_until("every replica is in sync", in_sync, 300)
    table.add(f"{name}: restart of one to in sync (s)", time.monotonic() - began, in_sync_s)
    table.add(f"{name}: resident memory of a node (MB)", cluster.resident(), resident_mb)
    cluster.stop()


def measure(megabytes, fill_cold, replicated, catchup):
    """Measures everything and prints the table."""
    table, stolen = Table(), Steal()
    cold(table, megabytes, fill_cold)
    by_partitions(table, min(megabytes, 400))
    many(table, 6000, 8, 2, 300, 0.02)
    many(table, 20_000, 8, 10, 300, 0.05)
    ours, kafkas = replicated(FLUSHED, min(megabytes, 300)), replicated(KAFKA, min(megabytes, 300))
    for name in ours:
        table.note(f"{name}, default", ours[name])
        table.note(f"{name}, Kafka", kafkas[name])
    for name, limit in (("3 nodes: CPU s of all per GB produced", 0.06), ("3 nodes: p99 produce latency at 1000/s (ms)", 0.06)):
        table.add(f"{name} / Kafka's", ours[name] / kafkas[name], limit)
    table.add("p99 produce latency beside a remote catch-up / alone", catchup(FLUSHED, megabytes)["beside it / alone"], 1.5)
    beside_kafka(table, min(megabytes, 150))
    print(f"{table.lines - table.missed} of {table.lines} goals are met; {stolen.report()}")
