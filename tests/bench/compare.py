"""Strandline beside a warm Kafka 4.3.1. Prints Markdown tables; docs/FIGURES.md describes the method."""

import contextlib
import json
import os
import resource
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from functools import partial

import disks
import peers
import writes
from peers import FRANZ, NEVER, STRANDLINE, TICKS, Broker, Certificate, Cluster, Minio, fill_cold, wait_until
from rounds import LEAST_WARM_UP_SECONDS, ROUNDS, Report, cpu_ticks

OURS, KAFKA, OURS_UNFLUSHED, KAFKA_FLUSHED = "Strandline", "Kafka", "Strandline without flushes", "Kafka with flushes"
SHIPPED = (OURS, KAFKA)
ALL = (*SHIPPED, OURS_UNFLUSHED, KAFKA_FLUSHED)
COLUMNS = (SHIPPED, (OURS_UNFLUSHED, KAFKA), (OURS, KAFKA_FLUSHED))
FLUSH_MESSAGES = {OURS_UNFLUSHED: NEVER, KAFKA_FLUSHED: 1}
LIMIT = "limit"
RATE, CPU, MACHINE = "MB/s", "CPU s/GB", "CPU s/GB with the kernel's threads"
STEADY = ("cores", "p50 ms")
PACED_SECONDS = 6
# The longer warm-up of a JVM's first load, and of a load with few requests.
COMPILING_SECONDS = 40
SUSTAINED_MEMORY_BYTES = 2 << 30
# Deleted topics leave the disk at once.
PROPERTIES = ("log.segment.delete.delay.ms=0",)


def machine_without_clients():
    """The CPU time of everything but the loads that have ended."""
    user, nice, system, _, _, *interrupts, _ = cpu_ticks()
    clients = resource.getrusage(resource.RUSAGE_CHILDREN)
    return (user + nice + system + sum(interrupts)) / TICKS - clients.ru_utime - clients.ru_stime


def at_once(commands):
    """Runs loads together, and adds their figures up."""
    running = [subprocess.Popen(command, stdout=subprocess.PIPE, text=True) for command in commands]
    reports = [json.loads(one.communicate()[0]) for one in running]
    megabytes = sum(report["mb"] for report in reports)
    return {"mb": megabytes, "mb_per_s": megabytes / max(report["mb"] / report["mb_per_s"] for report in reports)}


def machine_limit(kind):
    command = [*peers.LAUNCHER, sys.executable, peers.ROOT / "tests/bench/limits.py", kind, tempfile.gettempdir()]
    return json.loads(subprocess.check_output(command))


def saturating(load):
    """A step that runs `load` at full speed. The kernel's write-back of its records belongs to its cost, not to the next step."""

    def step(target, topic):
        broker_before, machine_before, device = target.cpu(), machine_without_clients(), disks.counters()
        figures = load(target.first, topic)
        gigabytes = figures["mb"] / 1000
        found = {RATE: figures["mb_per_s"], CPU: (target.cpu() - broker_before) / gigabytes}
        os.sync()
        found[MACHINE] = (machine_without_clients() - machine_before) / gigabytes
        if "requests" in figures:
            found |= {name: (count - device[name]) / figures["requests"] for name, count in disks.counters().items()}
        return found

    return step


def paced(rate):
    """A step at a rate that every contestant can hold. Writes and flushes are those of one acknowledged record."""

    def step(target, topic):
        before, began, device = target.cpu(), time.monotonic(), disks.counters()
        figures = target.first.load("produce", topic, "--rate", rate, "--warmup", 1, "--duration", PACED_SECONDS - 1)
        cores = (target.cpu() - before) / (time.monotonic() - began)
        os.sync()
        records = figures["records"] * PACED_SECONDS / (PACED_SECONDS - 1)
        found = {"cores": cores, "p50 ms": figures["p50_ms"], "p99 ms": figures["p99_ms"], "p99.9 ms": figures["p999_ms"]}
        return found | {name: (count - device[name]) / records for name, count in disks.counters().items()}

    return step


def prebuilt(*flags):
    return saturating(lambda broker, topic: broker.load("raw-produce", topic, *flags))


def franz(*flags):
    return saturating(lambda broker, topic: at_once([[FRANZ, "produce", broker.bootstrap, topic, *map(str, flags)]]))


def java(megabytes, certificate=None):
    def load(broker, topic):
        return {"mb": megabytes * 1.024, "mb_per_s": broker.perf_produce(topic, megabytes * 1000, certificate) * 2**20 / 1e6}

    return saturating(load)


@contextlib.contextmanager
def new_topic(broker, name, partitions, flush_messages=None):
    tool = [STRANDLINE, "kafka-topics", "--bootstrap-server", broker.bootstrap, "--topic", name]
    # The prebuilt batches have old timestamps.
    settings = ["--config", "retention.ms=-1"]
    if flush_messages:
        settings += ["--config", f"flush.messages={flush_messages}"]
    subprocess.run([*tool, "--create", "--partitions", str(partitions), *settings], check=True, stdout=subprocess.DEVNULL)
    # This producer retries until every partition has acknowledged a record.
    probe = broker.load_command("produce", name, "--rate", 4 * partitions + 100, "--warmup", 0, "--duration", 0.5)
    wait_until("the topic takes records", lambda: subprocess.run(probe, check=False, capture_output=True).returncode == 0)
    yield name
    subprocess.run([*tool, "--delete"], check=True)
    wait_until("the topic leaves the disk", lambda: not any(broker.directory.glob(f"data/{name}-*")))
    os.sync()


class Contest:
    """One broker or cluster of each kind. Both run all the time, and one has load at a time."""

    def __init__(self, report, ours, kafka):
        self.report, self.topics = report, 0
        self.targets = {OURS: ours, OURS_UNFLUSHED: ours, KAFKA: kafka, KAFKA_FLUSHED: kafka}

    def close(self):
        for contestant in SHIPPED:
            self.targets[contestant].stop()

    def topic(self, contestant, partitions):
        self.topics += 1
        return new_topic(self.targets[contestant].first, f"t{self.topics}", partitions, FLUSH_MESSAGES.get(contestant))

    def let_kafka_compile(self, step, partitions):
        """Repeats a step on topics that are deleted in between, so that the disk does not fill up."""
        for _ in range(COMPILING_SECONDS // LEAST_WARM_UP_SECONDS):
            with self.topic(KAFKA, partitions) as topic:
                until = time.monotonic() + LEAST_WARM_UP_SECONDS
                while time.monotonic() < until:
                    step(self.targets[KAFKA], topic)

    def measure(self, name, step, contestants=ALL, partitions=6, limit=None, prepare=None, stable=(RATE, CPU)):
        """The rounds of each contestant, and of the machine's `limit` between them.

        Kafka first repeats this very step. It is warm when the `stable` figures agree.
        """
        if not self.topics or stable == STEADY:
            self.let_kafka_compile(step, partitions)
        with contextlib.ExitStack() as topics:
            steps = {}
            for contestant in contestants:
                target, topic = self.targets[contestant], topics.enter_context(self.topic(contestant, partitions))
                if prepare:
                    prepare(target, topic)
                steps[contestant] = partial(step, target, topic)
            self.report.warm_up(name, steps[KAFKA], stable)
            return self.report.alternate(name, steps | ({LIMIT: limit} if limit else {}))

    def rows(self, name, found, targets):
        """A row for each figure in `targets`, whose value may be None."""
        for figure, target in targets.items():
            values = {contestant: [r[figure] for r in found[contestant]] for contestant in ALL if contestant in found}
            pairs = [pair for pair in COLUMNS if set(pair) <= set(values)]
            # Kafka as shipped hardly flushes, so a ratio of the device's counters says nothing.
            columns = [] if figure in ("writes", "flushes") else [ratios(found, *pair, figure) for pair in pairs]
            self.report.row(f"{name}: {figure}", values[OURS], values[KAFKA], columns, target)

    def against_limit(self, name, found, figure, target=None):
        self.report.row(name, [r[figure] for r in found[LIMIT]])
        self.report.row("Strandline divided by that", ratios(found, OURS, LIMIT, figure), target=target)


def ratios(found, one, other, figure):
    return [a[figure] / b[figure] for a, b in zip(found[one], found[other], strict=True)]


def one_broker_each(report, properties=lambda: ()):
    brokers = [Broker(kind, properties=(*PROPERTIES, *properties())) for kind in ("flushed", "kafka")]
    return contextlib.closing(Contest(report, *brokers))


def small_records(megabytes):
    return prebuilt("--partitions", 1000, "--size", 100, "--batch", 1000, "--connections", 4, "--megabytes", max(1, megabytes // 10))


def one(report, megabytes):
    """One broker on the disk of the temporary directory."""
    report.heading("One broker")
    with one_broker_each(report) as contest:
        found = contest.measure("plain", prebuilt("--megabytes", megabytes), limit=partial(machine_limit, "disk"))
        contest.rows("1 KiB records", found, {RATE: None, CPU: ("≤", 0.7), MACHINE: None})
        contest.against_limit("synchronous writes without a broker: MB/s", found, RATE, ("≥", 0.9))
        found = contest.measure("lz4", prebuilt("--codec", "lz4", "--megabytes", megabytes))
        contest.rows("the same with lz4", found, {RATE: None, CPU: ("≤", 0.7)})
        for codec in ("snappy", "gzip", "zstd"):
            found = contest.measure(codec, prebuilt("--codec", codec, "--megabytes", megabytes // 2), SHIPPED)
            contest.rows(f"the same with {codec}", found, {RATE: None, CPU: None})
        found = contest.measure("franz-go", franz("-megabytes", megabytes))
        contest.rows("franz-go", found, {RATE: None, CPU: None})
        found = contest.measure("Java", java(megabytes // 2), SHIPPED)
        contest.rows("Java producer", found, {RATE: None, CPU: None})
        found = contest.measure("small", small_records(megabytes), partitions=1000)
        contest.rows("100 B records to 1 000 partitions", found, {RATE: ("≥", 1.5), CPU: ("≤", 0.4)})
        found = contest.measure("paced", paced(5000), limit=partial(machine_limit, "flush"), stable=STEADY)
        contest.rows("5 000 records/s", found, {"p50 ms": None, "p99 ms": None, "p99.9 ms": None, "cores": ("≤", 0.5)})
        for figure in ("p50 ms", "p99 ms"):
            report.row(f"a flush without a broker: {figure}", [r[figure] for r in found[LIMIT]])
        tails = zip(*([r["p99 ms"] for r in found[c]] for c in (OURS, OURS_UNFLUSHED, LIMIT)), strict=True)
        shares = [flushed / (unflushed + 2 * flush) for flushed, unflushed, flush in tails]
        report.row("Strandline's p99 divided by its p99 without flushes plus two such flushes", shares, target=("≤", 1))
        fetch = ("--partitions", 6, "--records", megabytes * 900)
        consumers = saturating(lambda broker, topic: at_once([broker.load_command("fetch", topic, *fetch)] * 4))
        fill = prebuilt("--megabytes", megabytes)
        found = contest.measure("consumers", consumers, SHIPPED, limit=partial(machine_limit, "sendfile"), prepare=fill)
        contest.rows("four consumers", found, {RATE: None, CPU: ("≤", 0.7)})
        contest.against_limit("bare sendfile: CPU s/GB", found, CPU)
        ours, kafka = (contest.targets[contestant].resident() for contestant in SHIPPED)
        report.row("resident memory after these loads: MB", [ours], [kafka], [[ours / kafka]], ("≤", 0.15))


def tls(report, megabytes):
    """One broker, and Kafka's Java producer with TLS 1.3."""
    report.heading("TLS")
    certificates = []

    def properties():
        certificates.append(Certificate())
        return certificates[-1].properties()

    with one_broker_each(report, properties) as contest:
        of_broker = dict(zip((contest.targets[contestant] for contestant in SHIPPED), certificates, strict=True))
        found = contest.measure("TLS", lambda target, topic: java(megabytes // 2, of_broker[target])(target, topic), SHIPPED)
        contest.rows("Java producer", found, {RATE: None, CPU: ("≤", 0.5)})
    for certificate in certificates:
        certificate.remove()


def three(report, megabytes):
    """Three nodes and three replicas."""
    report.heading("Three nodes, three replicas")
    clusters = [Cluster(kind, properties=PROPERTIES) for kind in ("flushed", "kafka")]
    with contextlib.closing(Contest(report, *clusters)) as contest:
        found = contest.measure("three nodes", franz("-megabytes", megabytes), limit=lambda: {RATE: machine_limit("disk")[RATE] / 3})
        # Either target for the throughput is enough.
        beats_kafka = statistics.median(ratios(found, OURS, KAFKA, RATE)) >= 1.3
        contest.rows("franz-go", found, {RATE: ("≥", 1.3) if beats_kafka else None, CPU: ("≤", 0.4)})
        contest.against_limit("a third of the synchronous writes without a broker: MB/s", found, RATE, None if beats_kafka else ("≥", 0.9))
        found = contest.measure("three nodes, paced", paced(1000), stable=STEADY)
        contest.rows("1 000 records/s", found, {"p50 ms": None, "p99 ms": None, "cores": ("≤", 0.25)})


def remote(report, megabytes):
    """A consumer of remote segments beside a producer of 1 MB/s. Strandline reads MinIO without its disk cache, Kafka a directory."""
    report.heading("A remote reader beside a producer")
    minio = Minio()
    ours = Broker("flushed", minio, tiered=True, properties=(*PROPERTIES, "strandline.remote.cache.bytes=0"))
    kafka = Broker("kafka", tiered=True, properties=PROPERTIES)
    records = {broker: fill_cold(broker, megabytes, 6, segment_bytes=16 << 20) for broker in (ours, kafka)}

    def step(broker, topic):
        passes, done = [], threading.Event()

        def read():
            # Without the last tenth, which may be local.
            while not done.is_set():
                passes.append(broker.load("fetch", "cold", "--partitions", 6, "--records", records[broker] * 9 // 10))

        # The producer begins first, as on a production broker.
        reader = threading.Timer(1, read)
        reader.start()
        figures = broker.load("produce", topic, "--rate", 1000, "--warmup", 2, "--duration", PACED_SECONDS)
        before_end = len(passes)
        done.set()
        reader.join()
        counted = passes[: max(1, before_end)]
        rate = sum(p["mb"] for p in counted) / sum(p["seconds"] for p in counted)
        return {RATE: rate, "p99 ms": figures["p99_ms"]}

    def raw_gets():
        return {RATE: json.loads(subprocess.check_output([STRANDLINE, "tier", "measure", ours.config, "--json"]))["mb_per_s"]}

    with contextlib.closing(Contest(report, ours, kafka)) as contest:
        found = contest.measure("remote", step, SHIPPED, limit=raw_gets, stable=(RATE,))
        contest.rows("reader", found, {RATE: ("≥", 1)})
        contest.rows("producer", found, {"p99 ms": ("≤", 0.7)})
        contest.against_limit("parallel ranged GETs without a broker: MB/s", found, RATE)
    minio.stop()


def partitions(report, megabytes):
    """Strandline alone: batches of 16 KiB to 10 partitions and to 10 000."""
    report.heading("Many partitions")
    broker, steps = Broker("flushed"), {}
    for count in (10, 10_000):
        broker.load("create", f"of{count}-", "--partitions", count)
        steps[count] = partial(prebuilt("--partitions", count, "--batch", 16 << 10, "--megabytes", 2 * megabytes), broker, f"of{count}-0")
        # The first append to each partition also writes its leader epoch checkpoint.
        report.warm_up(f"{count} partitions", steps[count], (CPU,))
    found = report.alternate("partitions", steps)
    for count, rounds in found.items():
        for figure in (RATE, CPU):
            report.row(f"{count} partitions: {figure}", [r[figure] for r in rounds])
    report.row("CPU time at 10 000 partitions divided by that at 10", ratios(found, 10_000, 10, CPU), target=("≤", 1.5))
    broker.stop()


def on_disk(title, disk, report, megabytes, small_target=None):
    """One broker on a loop device. Writes and flushes are the device's, for one acknowledgement."""
    report.heading(title)
    with disk(), one_broker_each(report) as contest:
        found = contest.measure(title, prebuilt("--megabytes", megabytes // 2), limit=partial(machine_limit, "disk"))
        contest.rows("1 KiB records", found, dict.fromkeys((RATE, CPU, "writes", "flushes")))
        contest.against_limit("synchronous writes without a broker: MB/s", found, RATE)
        found = contest.measure(f"{title}, franz-go", franz("-megabytes", megabytes // 2), SHIPPED)
        contest.rows("franz-go", found, {RATE: None})
        found = contest.measure(f"{title}, Java", java(megabytes // 4), SHIPPED)
        contest.rows("Java producer", found, {RATE: None})
        found = contest.measure(f"{title}, small", small_records(megabytes // 2), SHIPPED, partitions=1000)
        contest.rows("100 B records to 1 000 partitions", found, {RATE: small_target} | dict.fromkeys((CPU, "writes", "flushes")))
        found = contest.measure(f"{title}, paced", paced(5000), SHIPPED, stable=STEADY)
        contest.rows("5 000 records/s", found, dict.fromkeys(("p99 ms", "writes", "flushes")))


def sustained(report, _megabytes):
    """One broker on gp3, with four times as many records as its cgroup has memory, so that Kafka must write them too.

    The brokers run one after the other, and nothing flushes the page cache between the rounds. Both get the same paced load.
    """
    report.heading("Sustained on gp3")
    found, rate = {}, None
    for contestant, kind in ((KAFKA, "kafka"), (OURS, "flushed")):
        with disks.gp3(SUSTAINED_MEMORY_BYTES), contextlib.ExitStack() as undo:
            broker = Broker(kind, properties=PROPERTIES)
            undo.callback(broker.stop)
            topic = undo.enter_context(new_topic(broker, "t", 6))

            def rounds(*load, broker=broker, contestant=contestant):
                """Without the first, which fills the page cache and warms Kafka."""
                return [report.run(f"sustained, {contestant}", partial(broker.load, *load)) for _ in range(1 + ROUNDS)][1:]

            full = rounds("raw-produce", topic, "--megabytes", SUSTAINED_MEMORY_BYTES // 10**6)
            rate = rate or 0.8 * statistics.median(r["mb_per_s"] for r in full) * 1e6 / peers.RECORD
            steady = rounds("produce", topic, "--rate", round(rate), "--linger", 5, "--warmup", 1, "--duration", 15)
        found[contestant] = [
            {RATE: a["mb_per_s"], "MB/s at 80 % of Kafka's rate": b["mb_per_s"], "p50 ms": b["p50_ms"], "p99.9 ms": b["p999_ms"]}
            for a, b in zip(full, steady, strict=True)
        ]
    targets = {RATE: ("≥", 0.95), "p99.9 ms": ("≤", 0.5)}
    for figure in found[OURS][0]:
        values = ([r[figure] for r in found[contestant]] for contestant in SHIPPED)
        report.row(f"1 KiB records: {figure}", *values, [ratios(found, *SHIPPED, figure)], targets.get(figure))


SECTIONS = {section.__name__: section for section in (one, tls, three, remote, partitions, sustained)} | {
    "writes": writes.measure,
    "ext4": partial(on_disk, "ext4", partial(disks.file_system, "ext4")),
    "xfs": partial(on_disk, "XFS", partial(disks.file_system, "xfs")),
    "gp3": partial(on_disk, "gp3", disks.gp3, small_target=("≥", 1)),
}


def measure(names, megabytes):
    report = Report()
    for name in names or SECTIONS:
        SECTIONS[name](report, megabytes)
    report.finish()
