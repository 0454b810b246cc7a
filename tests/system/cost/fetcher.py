"""A consumer that decides the partitions of each fetch itself, as the clients of Flink, Spark and Kafka Streams do with `pause` and `seek`.

Values begin with their partition and their offset, and batches are not compressed.
"""

import socket
import struct
import time
from collections.abc import Iterable

FETCH, VERSION = 1, 4
# The defaults of Java's consumer.
MAX_WAIT_MS, MAX_BYTES, PARTITION_BYTES = 500, 50 << 20, 1 << 20
BATCH_HEADER_BYTES = 61


def text(value: str) -> bytes:
    return struct.pack(">h", len(value)) + value.encode()


class Fetcher:
    """One connection that reads a range of offsets in some partitions."""

    def __init__(self, address: str, topic: str, partitions: Iterable[int], offsets: range) -> None:
        host, port = address.rsplit(":", 1)
        self.socket = socket.create_connection((host, int(port)), 60)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.responses = self.socket.makefile("rb")
        self.topic, self.offsets = topic, offsets
        self.positions = dict.fromkeys(partitions, offsets.start)

    def replay(self, lead: float = float("inf"), pause: float = 0, fetches: float = float("inf")) -> int:
        """Pauses the partitions that are over `lead` records ahead, and sleeps after each response. Returns the bytes received."""
        returned = 0
        with self.socket, self.responses:
            while self.positions and fetches:
                limit = min(self.positions.values()) + lead
                if found := self.fetch([partition for partition, offset in self.positions.items() if offset <= limit]):
                    returned, fetches = returned + found, fetches - 1
                    time.sleep(pause)
        return returned

    def fetch(self, partitions: list[int]) -> int:
        request = struct.pack(">hhi", FETCH, VERSION, 0) + text("fetcher") + struct.pack(">iiiibi", -1, MAX_WAIT_MS, 1, MAX_BYTES, 0, 1)
        request += text(self.topic) + struct.pack(">i", len(partitions))
        request += b"".join(struct.pack(">iqi", partition, self.positions[partition], PARTITION_BYTES) for partition in partitions)
        self.socket.sendall(struct.pack(">i", len(request)) + request)
        response = self.responses.read(struct.unpack(">i", self.responses.read(4))[0])
        at, returned = 16 + len(text(self.topic)), 0
        for _ in partitions:
            partition, error, _, _, aborted, length = struct.unpack_from(">ihqqii", response, at)
            assert error == 0 and aborted <= 0, (partition, error)
            at, length = at + 30, max(length, 0)
            self.check(partition, response, range(at, at + length))
            at, returned = at + length, returned + length
        return returned

    def check(self, partition: int, response: bytes, batches: range) -> None:
        """Compares the offsets of each batch and its first value, and moves the position."""
        if not batches:
            return
        at, position = batches.start, self.positions.pop(partition)
        while at < batches.stop:
            base, length, last_delta = struct.unpack_from(">qi11xi", response, at)
            front = response[at + BATCH_HEADER_BYTES : at + 2 * BATCH_HEADER_BYTES]
            assert base <= position <= base + last_delta and struct.pack(">II", partition, base) in front, (partition, position, base)
            at, position = at + 12 + length, base + last_delta + 1
        if position < self.offsets.stop:
            # A partition that was served goes to the end, as in Java's consumer.
            self.positions[partition] = position
