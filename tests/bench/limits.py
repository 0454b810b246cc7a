"""The limits of this machine without a broker. Prints one JSON object.

Usage: limits.py disk DIRECTORY | flush DIRECTORY | sendfile DIRECTORY
"""

import json
import os
import socket
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor

SECONDS = 1.5
MIB = 1 << 20
# The benchmark's producer has ten batches of 128 KiB in flight.
IN_FLIGHT_BYTES = 1280 << 10
# Files that are written at once.
WRITERS = (1, 6)
FLUSHES = 2000
FILE_BYTES = 256 * MIB
CONSUMERS = 4


def append_and_flush(file, piece):
    written, end = 0, time.monotonic() + SECONDS
    while time.monotonic() < end:
        written += os.write(file.fileno(), piece)
        os.fdatasync(file.fileno())
    return written


def disk(directory):
    """The throughput of synchronous appends, by the better of two methods."""
    rates = []
    for count in WRITERS:
        files = [tempfile.TemporaryFile(dir=directory) for _ in range(count)]  # noqa: SIM115
        began = time.monotonic()
        with ThreadPoolExecutor(count) as pool:
            written = sum(pool.map(append_and_flush, files, [os.urandom(IN_FLIGHT_BYTES // count)] * count))
        rates.append(written / 1e6 / (time.monotonic() - began))
        for file in files:
            file.close()
        os.sync()
    return {"MB/s": max(rates)}


def flush(directory):
    """The time to write one block again and flush it, about once a millisecond."""
    block, times = os.urandom(4096), []
    with tempfile.TemporaryFile(dir=directory) as file:
        for _ in range(FLUSHES):
            time.sleep(0.0005)
            began = time.monotonic()
            os.pwrite(file.fileno(), block, 0)
            os.fdatasync(file.fileno())
            times.append((time.monotonic() - began) * 1000)
    times.sort()
    return {"p50 ms": times[FLUSHES // 2], "p99 ms": times[FLUSHES * 99 // 100]}


def receive(address):
    buffer = bytearray(MIB)
    with socket.create_connection(address) as connection:
        while connection.recv_into(buffer):
            pass


def send(connection, file):
    """Returns the CPU time of this thread."""
    began = time.thread_time()
    with connection:
        for _ in range(2):
            position = 0
            while position < FILE_BYTES:
                position += os.sendfile(connection.fileno(), file.fileno(), position, MIB)
    return time.thread_time() - began


def sendfile(directory):
    """The CPU time of the senders when four consumers read one cached file over loopback."""
    with (
        tempfile.TemporaryFile(dir=directory) as file,
        socket.create_server(("127.0.0.1", 0)) as server,
        ThreadPoolExecutor(2 * CONSUMERS) as pool,
    ):
        piece = os.urandom(128 << 10)
        for _ in range(FILE_BYTES // len(piece)):
            os.write(file.fileno(), piece)
        os.fsync(file.fileno())
        began = time.monotonic()
        receivers = [pool.submit(receive, server.getsockname()) for _ in range(CONSUMERS)]
        senders = [pool.submit(send, server.accept()[0], file) for _ in receivers]
        seconds = sum(sender.result() for sender in senders)
        for receiver in receivers:
            receiver.result()
        gigabytes = CONSUMERS * 2 * FILE_BYTES / 1e9
        return {"MB/s": gigabytes * 1000 / (time.monotonic() - began), "CPU s/GB": seconds / gigabytes}


if __name__ == "__main__":
    print(json.dumps({"disk": disk, "flush": flush, "sendfile": sendfile}[sys.argv[1]](sys.argv[2])))
