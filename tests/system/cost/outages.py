"""An outage of the store on a small disk that eviction keeps 80 % full, at N and 10 N partitions.

Usage: outages.py DIRECTORY
"""

import json
import os
import shutil
import struct
import subprocess
import time
from collections.abc import Iterator

from cluster import Cluster, main, measured, metric
from machine import STRANDLINE, Machine, sh, wait_for
from proxy import Proxy
from topics import producer_of, send

MB = 10**6
DISK_BYTES = 300 * MB
RESERVE_BYTES = 10 * MB
SEGMENT_BYTES = 500_000
RECORD_BYTES = 5000
RATE = 2 * MB
# Twice the space that is free when the outage begins.
OUTAGE_BYTES = 120 * MB
PADDING = os.urandom(RECORD_BYTES - 4)
PROPERTIES = f"strandline.log.dir.reserved.bytes={RESERVE_BYTES}\nstrandline.log.dir.eviction.during.outage=true"


def value_of(number: int) -> bytes:
    return struct.pack(">I", number) + PADDING


def paced(numbers: range, partitions: int, rate: int) -> Iterator[tuple[int, None, bytes]]:
    began = time.monotonic()
    for count, number in enumerate(numbers):
        time.sleep(max(0, began + count * RECORD_BYTES / rate - time.monotonic()))
        yield number % partitions, None, value_of(number)


def status(cluster: Cluster) -> tuple[int, dict]:
    command = [STRANDLINE, "cluster", "status", "--json", "--http", f"127.0.0.1:{9640 + cluster.first.number}"]
    done = subprocess.run(command, capture_output=True, check=False)
    return done.returncode, json.loads(done.stdout)


def outage(machine: Machine, proxy: Proxy, partitions: int) -> None:
    directory = machine.directory / "node1"
    directory.mkdir(exist_ok=True)
    sh(f"mount -t tmpfs -o size={DISK_BYTES} tmpfs {directory}")
    cluster = proxy.cluster(machine, 1, f"{PROPERTIES}\nstrandline.remote.store.url=s3://bucket/{partitions}")
    cluster.create("t", partitions, f"remote.storage.enable=true internal.segment.bytes={SEGMENT_BYTES}")
    cluster.offsets("t", "latest")
    before = range(260 * MB // RECORD_BYTES)
    during = range(before.stop, before.stop + OUTAGE_BYTES // RECORD_BYTES)
    options = {"batch.size": 50_000, "linger.ms": 100}
    # The broker's rate covers up to 80 s, which begin before the outage.
    steady = 20 * RATE // RECORD_BYTES
    send(producer_of(cluster, options), "t", paced(before[:-steady], partitions, 4 * RATE))
    send(producer_of(cluster, options), "t", paced(before[-steady:], partitions, RATE))
    wait_for("the uploads", lambda: metric(cluster.first, "strandline_remote_copy_lag_bytes") == 0, 120)
    assert metric(cluster.first, "strandline_log_evicted_bytes_total") > 0
    free_bytes = shutil.disk_usage(directory).free - RESERVE_BYTES

    proxy.is_down = True
    assert status(cluster)[0] == 4
    # Without retries, a rejected write loses a record.
    send(producer_of(cluster, {**options, "enable.idempotence": False, "retries": 0}), "t", paced(during, partitions, RATE))
    [disk] = status(cluster)[1]["stores"]["disks"]
    evicted = metric(cluster.first, "strandline_log_evicted_unconfirmed_bytes_total")
    left_bytes = shutil.disk_usage(directory).free - RESERVE_BYTES
    measured(
        f"{partitions} partitions: {OUTAGE_BYTES / MB:.0f} MB written into {free_bytes / MB:.0f} MB of free space; "
        f"{evicted / MB:.0f} MB evicted, {left_bytes / MB:.0f} MB free; "
        f"{disk['seconds']} s left at {disk['write_bytes_per_second'] / MB:.1f} MB/s"
    )
    assert "log directory is full" not in cluster.first.log()
    # The margin is ten seconds of writes.
    assert OUTAGE_BYTES - free_bytes <= evicted <= OUTAGE_BYTES - free_bytes + 20 * RATE
    assert 0.7 * RATE < disk["write_bytes_per_second"] < 1.3 * RATE

    proxy.is_down = False
    proxy.delay = lambda _number: 0.05
    wait_for("a healthy cluster", lambda: status(cluster)[0] == 0)
    values = [message.value() for message in cluster.read("t", partitions)]
    numbers = sorted(range(during.stop), key=lambda number: number % partitions)
    assert values == [value_of(number) for number in numbers], "the records differ"
    cluster.first.stop()


def both(machine: Machine) -> None:
    proxy = Proxy()
    for partitions in (10, 100):
        outage(machine, proxy, partitions)


main(both)
