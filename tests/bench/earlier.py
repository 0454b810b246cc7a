"""The write and fetch paths beside those of an earlier binary. Both brokers run all the time, and take their loads in turn."""

import contextlib
from collections.abc import Callable, Iterator
from functools import partial

import compare
import disks
import writes
from compare import CPU, RATE
from peers import BEFORE, Broker, Cluster
from rounds import Report

KINDS = (f"flushed{BEFORE}", "flushed")
PARTITIONS = 6
SEGMENT_BYTES = 64 << 20
Target = Broker | Cluster
Step = Callable[[Target, str], dict[str, float]]


@contextlib.contextmanager
def running(start: type[Target], **configs: int) -> Iterator[list[Target]]:
    with contextlib.ExitStack() as undo:
        targets = []
        for kind in KINDS:
            targets.append(start(kind, properties=writes.PROPERTIES))
            undo.callback(targets[-1].stop)
            # The prebuilt batches have old timestamps.
            targets[-1].first.create_topic("t", PARTITIONS, retention_ms=-1, **configs)
        yield targets


def row(report: Report, name: str, targets: list[Target], step: Step, figure: str, target: tuple[str, float]) -> None:
    steps = {kind: partial(step, one, "t") for kind, one in zip(KINDS, targets, strict=True)}
    # These rounds also take the partitions to their retention limit.
    report.alternate(f"{name}, warm-up", steps)
    found = report.alternate(name, steps)
    before, now = ([figures[figure] for figures in found[kind]] for kind in KINDS)
    report.row(f"{name}: {figure}", now, before, [compare.ratios(found, *reversed(KINDS), figure)], target)


def measure(megabytes: int) -> None:
    report = Report()
    print(f"| measure | now | before | ratio | | | target |\n{'|---' * 7}|")
    for title, kind in (("ext4", "ext4"), ("XFS", "xfs")):
        with disks.file_system(kind), running(Broker, segment_bytes=SEGMENT_BYTES, retention_bytes=SEGMENT_BYTES) as brokers:
            row(report, f"{title}, large batches", brokers, compare.prebuilt("--megabytes", megabytes), RATE, ("≥", 1.25))
    with running(Cluster) as clusters:
        row(report, "three nodes, 1 000 records/s", clusters, compare.paced(1000), "cores", ("≤", 0.6))
    with running(Broker) as brokers:
        for broker in brokers:
            broker.first.load("raw-produce", "t", "--megabytes", megabytes)
        fetch = ("--partitions", PARTITIONS, "--records", megabytes * 900)
        consumers = compare.saturating(lambda broker, topic: compare.at_once([broker.load_command("fetch", topic, *fetch)] * 4))
        row(report, "four consumers", brokers, consumers, CPU, ("≤", 0.8))
    report.finish()
