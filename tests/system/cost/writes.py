"""The scale suite: the bytes that a broker writes for Java's default batches, at 6 and 60 partitions that are at their retention limit.

The directory of the case must be on ext4 or XFS.

Usage: writes.py DIRECTORY
"""

import functools
import re
import socket
import struct
import time
from pathlib import Path

from cluster import Cluster, main, measured, metric
from fetcher import text
from machine import Machine, wait_for

PRODUCE, VERSION = 0, 7
# The defaults of Java's producer.
VALUE_BYTES, IN_FLIGHT = 16000, 5
# The values of a partition repeat after so many offsets, which do not divide a segment's.
VALUES = 7
SEGMENT_BYTES = 2 << 20
WARM_UP_REQUESTS, REQUESTS, MAX_REQUESTS = 600, 600, 2400
MAX_FLUSH_THREADS = 48
# A debug build on a busy machine is too slow for the defaults of the first two.
PROPERTIES = """strandline.log.dir.gathering.min.bytes.per.second=0
strandline.log.dir.gathering.ms=1000
log.retention.check.interval.ms=100"""
CRC_TABLE = [functools.reduce(lambda crc, _: crc >> 1 ^ 0x82F63B78 * (crc & 1), range(8), byte) for byte in range(256)]


def crc32c(data: bytes) -> int:
    return functools.reduce(lambda crc, byte: CRC_TABLE[(crc ^ byte) & 255] ^ crc >> 8, data, 0xFFFFFFFF) ^ 0xFFFFFFFF


def varint(number: int) -> bytes:
    """For numbers from 8 192 to a million, which take three bytes."""
    zigzag = number << 1
    return bytes([zigzag & 127 | 128, zigzag >> 7 & 127 | 128, zigzag >> 14])


def value_of(partition: int, offset: int) -> bytes:
    return struct.pack(">II", partition, offset % VALUES) * (VALUE_BYTES // 8)


def batch_of(value: bytes) -> bytes:
    record = b"\0\0\0\1" + varint(len(value)) + value + b"\0"
    now = int(time.time() * 1000)
    checked = struct.pack(">hiqqqhii", 0, 0, now, now, -1, -1, -1, 1) + varint(len(record)) + record
    return struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, crc32c(checked)) + checked


def request_of(topic: str, partitions: int, offset: int) -> bytes:
    request = struct.pack(">hhi", PRODUCE, VERSION, 0) + text("writer") + struct.pack(">hhii", -1, -1, 60000, 1)
    request += text(topic) + struct.pack(">i", partitions)
    for partition in range(partitions):
        batch = batch_of(value_of(partition, offset))
        request += struct.pack(">ii", partition, len(batch)) + batch
    return struct.pack(">i", len(request)) + request


def produce(cluster: Cluster, topic: str, requests: list[bytes], offsets: range) -> None:
    """Sends one request for each offset, and checks the offsets in its response."""
    host, port = cluster.first.address.rsplit(":", 1)
    with socket.create_connection((host, int(port)), 60) as connection, connection.makefile("rb") as responses:
        for offset in range(offsets.start, offsets.stop + IN_FLIGHT):
            if offset - IN_FLIGHT in offsets:
                response = responses.read(struct.unpack(">i", responses.read(4))[0])
                results = struct.iter_unpack(">ihq16x", response[12 + len(text(topic)) : -4])
                assert {(error, base) for _, error, base in results} == {(0, offset - IN_FLIGHT)}
            if offset in offsets:
                connection.sendall(requests[offset % VALUES])


def written_bytes(cluster: Cluster) -> int:
    """The kernel counts a page each time that it becomes dirty, and each direct write."""
    counters = Path(f"/proc/{cluster.first.process.pid}/io").read_text()
    return sum(map(int, re.findall(r"(?m)^write_bytes: (\d+)", counters)))


def run(cluster: Cluster, partitions: int) -> None:
    topic, end = f"t{partitions}", WARM_UP_REQUESTS + REQUESTS
    cluster.create(topic, partitions, f"segment.bytes={SEGMENT_BYTES} retention.bytes={SEGMENT_BYTES}")
    cluster.offsets(topic, "latest")
    requests = [request_of(topic, partitions, offset) for offset in range(VALUES)]
    produce(cluster, topic, requests, range(WARM_UP_REQUESTS))
    before, gathered = written_bytes(cluster), metric(cluster.first, "strandline_log_gathered_flushes_total")
    produce(cluster, topic, requests, range(WARM_UP_REQUESTS, end))
    ratio = (written_bytes(cluster) - before) / (REQUESTS * partitions * VALUE_BYTES)
    gathered = metric(cluster.first, "strandline_log_gathered_flushes_total") - gathered
    files = functools.partial(cluster.first.directory.glob, f"*/{topic}-*/*")
    # Only an active segment has the marker, and a roll finds no spare while the journal has ranges of them all.
    while not (recycled := sum(path.suffix == ".recycled" for path in files())) and end < MAX_REQUESTS:
        produce(cluster, topic, requests, range(end, end + 50))
        end += 50
    threads = cluster.first.threads().count("flush")
    measured(f"{partitions} partitions: {ratio:.2f} bytes for each byte, {gathered:.0f} gathered flushes, {recycled} recycled segments")
    assert 1 <= ratio <= 1.4 and gathered > 0 and recycled > 0 and threads <= MAX_FLUSH_THREADS

    cluster.kill()
    cluster.start()
    assert not [path for path in files() if path.suffix in (".recycled", ".deleted")]
    wait_for("the retention", lambda: end - min(cluster.offsets(topic, "earliest")) < 2 * SEGMENT_BYTES / VALUE_BYTES)
    starts = cluster.offsets(topic, "earliest")
    found = [(message.partition(), message.offset(), message.value()) for message in cluster.read(topic, partitions)]
    expected = [(partition, offset) for partition, start in enumerate(starts) for offset in range(start, end)]
    assert found == [(partition, offset, value_of(partition, offset)) for partition, offset in expected]


def writes(machine: Machine) -> None:
    cluster = Cluster(machine, 1, PROPERTIES).start()
    for partitions in (6, 60):
        run(cluster, partitions)


main(writes)
