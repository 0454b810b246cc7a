"""A slow disk, a slow store and an offending client, in turn. As a program, this file is that client."""

import bisect
import contextlib
import itertools
import socket
import struct
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from fetcher import text
from machine import Machine, sh
from proxy import Proxy

# Has remote records from offset 0 on, in three partitions.
HISTORY = "history"
PORTS = (9091, 9092, 9093)
SLOW_DISK, FLUSH_MS = "a slow disk", 200
STORE_SECONDS, STORE_TAIL_SECONDS, STORE_TAIL_PERIOD = 0.2, 5, 50


class Disturbances:
    def __init__(self, machine: Machine, proxy: Proxy) -> None:
        self.directory, self.proxy = machine.directory, proxy
        self.times: list[float] = []
        self.names: list[str] = []
        self.is_complete = False
        sh(f"cc -shared -fPIC -O1 -o {self.directory}/flush.so {Path(__file__).parents[2]}/harness/flush_shim.c -ldl")
        self.node_setup = f"export LD_PRELOAD={self.directory}/flush.so FLUSH_SLOW={self.directory}/slow-NODE"

    def start(self, cycles: int, seconds: float) -> None:
        """Each cycle has the three disturbances, and a time without one."""
        self.thread = threading.Thread(target=self.run, args=[cycles, seconds / cycles / 4], daemon=True)
        self.thread.start()

    def run(self, cycles: int, seconds: float) -> None:
        for cycle in range(cycles):
            turns = {
                SLOW_DISK: self.slow_disk(1 + cycle % 3),
                "a slow store": self.slow_store(),
                "an offender": offender(),
                "no disturbance": contextlib.nullcontext(),
            }
            for name, disturbance in turns.items():
                self.times.append(time.time())
                self.names.append(name)
                with disturbance:
                    time.sleep(seconds)
        self.is_complete = True

    def finish(self) -> None:
        self.thread.join()
        assert self.is_complete, "a disturbance has failed"

    def at(self, moment: float) -> str | None:
        """`None` before the start."""
        place = bisect.bisect(self.times, moment)
        return self.names[place - 1] if place else None

    @contextlib.contextmanager
    def slow_disk(self, node: int) -> Iterator[None]:
        signal = self.directory / f"slow-{node}"
        signal.write_text(str(FLUSH_MS))
        yield
        signal.unlink()

    @contextlib.contextmanager
    def slow_store(self) -> Iterator[None]:
        numbers, before = itertools.count(1), self.proxy.watch
        self.proxy.watch = lambda _method, _target: time.sleep(STORE_SECONDS if next(numbers) % STORE_TAIL_PERIOD else STORE_TAIL_SECONDS)
        yield
        self.proxy.watch = before
        assert next(numbers) > STORE_TAIL_PERIOD, "the store's slow tail has met no request"


@contextlib.contextmanager
def offender() -> Iterator[None]:
    process = subprocess.Popen([sys.executable, __file__])
    yield
    assert process.poll() is None, "the offender has ended"
    process.kill()
    process.wait()


def request(api: int, version: int, body: bytes) -> bytes:
    message = struct.pack(">hhi", api, version, 0) + text("offender") + body
    return struct.pack(">i", len(message)) + message


def connection(port: int, first_bytes: bytes) -> socket.socket:
    client = socket.create_connection(("127.0.0.1", port), 10)
    client.sendall(first_bytes)
    return client


def fetch(partition: int) -> bytes:
    """For one partition, because a broker responds at once, without remote records, if it does not lead another one."""
    topics = struct.pack(">i", 1) + text(HISTORY) + struct.pack(">iiqi", 1, partition, 0, 8 << 20)
    return request(1, 4, struct.pack(">iiiib", -1, 5000, 1, 50 << 20, 0) + topics)


def offend() -> None:
    """Leaves large responses unread, trickles large requests, reconnects without a pause, and sends garbage."""
    unread = [connection(port, b"".join(map(fetch, range(3))) * 4) for port in PORTS * 60]
    trickling = [connection(port, request(0, 7, bytes(1 << 20))[:100_000]) for port in PORTS * 30]
    for number, port in enumerate(itertools.cycle(PORTS)):
        if number == 1000:
            assert any(len(client.recv(1 << 20, socket.MSG_PEEK)) > 10_000 for client in unread), "the unread responses have no records"
        # The broker may close any of these connections.
        with contextlib.suppress(OSError):
            trickling[number % len(trickling)].send(bytes(100))
        with contextlib.suppress(OSError), connection(port, request(3, 1, struct.pack(">i", -1) if number % 10 else b"?")) as client:
            client.recv(1)
        time.sleep(0.005)


if __name__ == "__main__":
    offend()
