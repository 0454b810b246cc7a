"""Counts the requests to MinIO by their price class and the bytes, delays and throttles GETs, and looks into the bucket."""

import collections
import contextlib
import fcntl
import os
import re
import socket
import threading
import time

import boto3
from cluster import ENDPOINT, Cluster
from machine import KEY

BLOCK = 1 << 20
MARKER = re.compile(rb"<marker [^<>]{1,40}>")


class Proxy:
    def __init__(self):
        self.counts, self.is_down, self.lock = collections.Counter(), False, threading.Lock()
        self.downloaded = self.uploaded = 0
        # The uploads of each marker of `MARKER`.
        self.markers = collections.Counter()
        # The seconds before the first byte, by the number of the GET.
        self.delay = lambda _number: 0
        # For relay objects instead, by the price class.
        self.relay_delays = {}
        # The seconds that replace the delay of each hundredth PUT and GET of a relay object.
        self.relay_tail = 0.0
        # Gets the method and the target of each request, which waits for its return.
        self.watch = lambda _method, _target: None
        # Limits all downloads together.
        self.bytes_per_second = None
        self.busy_until = 0.0
        self.store = boto3.client("s3", endpoint_url=ENDPOINT, aws_access_key_id=KEY[0], aws_secret_access_key=KEY[1])
        threading.Thread(target=self.serve, args=[socket.create_server(("127.0.0.1", 9001), backlog=1024)], daemon=True).start()

    def cluster(self, machine, size, properties="", setup=":"):
        """`NODE` in the properties and the set-up stands for each node's number."""
        cluster = Cluster(machine, size, properties)
        for node in cluster.nodes:
            text = node.config.read_text().replace(ENDPOINT, "http://127.0.0.1:9001")
            node.config.write_text(text.replace("NODE", str(node.number)))
            node.setup = setup.replace("NODE", str(node.number))
        return cluster.start()

    def objects(self, folder=""):
        pages = self.store.get_paginator("list_objects_v2").paginate(Bucket="bucket", Prefix=f"prefix/{folder}")
        return {item["Key"]: item["Size"] for page in pages for item in page.get("Contents", [])}

    def has(self, text):
        try:
            return any(text in self.store.get_object(Bucket="bucket", Key=key)["Body"].read() for key in self.objects())
        except self.store.exceptions.NoSuchKey:
            return self.has(text)

    def serve(self, listener):
        while True:
            client, server = listener.accept()[0], socket.create_connection(("127.0.0.1", 9000))
            for forward, source, sink in [(self.requests, client, server), (self.responses, server, client)]:
                threading.Thread(target=relay, args=[forward, source, sink], daemon=True).start()

    def requests(self, client, server):
        stream = client.makefile("rb")
        while (head := stream.readline()) and not self.is_down:
            (method, target, _), length = head.decode().split(), 0
            while (line := stream.readline()).strip():
                head += line
                length += int(line.split(b":")[1]) if line.lower().startswith(b"content-length:") else 0
            with self.lock:
                self.counts[price_class(method, target)] += 1
                self.uploaded += length
                delay = self.delay(self.counts["get"]) if price_class(method, target) == "get" else 0
                if "/relay/" in target:
                    self.counts[f"relay {price_class(method, target)}"] += 1
                    delay = self.relay_delays.get(price_class(method, target), 0)
                    if self.relay_tail and self.counts[f"relay {price_class(method, target)}"] % 100 == 0:
                        self.counts["relay tail"] += 1
                        delay = self.relay_tail
            time.sleep(delay)
            self.watch(method, target)
            server.sendall(head + line)
            while length and (block := stream.read(min(length, BLOCK))):
                server.sendall(block)
                length -= len(block)
                if "/bundles/" in target:
                    with self.lock:
                        self.markers.update(MARKER.findall(block))

    def responses(self, server, client):
        # Through a pipe, the kernel moves the bytes without a copy.
        outlet, inlet = os.pipe()
        with open(outlet, "rb"), open(inlet, "wb"):
            fcntl.fcntl(inlet, fcntl.F_SETPIPE_SZ, BLOCK)
            while length := os.splice(server.fileno(), inlet, BLOCK):
                with self.lock:
                    self.downloaded += length
                self.throttle(length)
                while length:
                    length -= os.splice(outlet, client.fileno(), length)

    def throttle(self, length):
        if rate := self.bytes_per_second:
            with self.lock:
                # A late thread may catch up by one block.
                due = self.busy_until = max(self.busy_until, time.monotonic() - BLOCK / rate) + length / rate
            time.sleep(max(0, due - time.monotonic()))


def price_class(method, target):
    if method == "DELETE" or "?delete" in target:
        return "free"
    return "put" if method in ("PUT", "POST") or "list-type=" in target or "uploads" in target else "get"


def relay(forward, source, sink):
    sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    with contextlib.suppress(OSError):
        forward(source, sink)
    with contextlib.suppress(OSError):
        sink.shutdown(socket.SHUT_RDWR)
