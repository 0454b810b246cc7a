"""Generates sample streams from a fixed seed, and writes them with Java's producer.

The streams are synthetic. Ids, amounts and measurements are random, so they do not compress; names and paths come from skewed sets.
"""

import itertools
import json
import random
import struct
import time
import uuid
from datetime import UTC, datetime
from pathlib import Path

from parquet_readers import CACHE, JAVA, output_of

WORDS = """account basket billing cart catalog checkout coupon delivery gift help home invoice login offer order payment
product profile return review search settings shipping store support wishlist""".split()  # noqa: SIM905
WINDOWS = "Mozilla/5.0 (Windows NT 10.0; Win64; x64)"
AGENTS = [
    *(f"{WINDOWS} AppleWebKit/537.36 (KHTML, like Gecko) Chrome/{n}.0.0.0 Safari/537.36" for n in (141, 140, 139)),
    *(f"Mozilla/5.0 (iPhone; CPU iPhone OS 18_{n} like Mac OS X) AppleWebKit/605.1.15 (KHTML, like Gecko) Mobile/15E148" for n in range(6)),
    *(f"Mozilla/5.0 (X11; Linux x86_64; rv:{n}.0) Gecko/20100101 Firefox/{n}.0" for n in range(135, 144)),
]
COUNTRIES = ["US", "DE", "GB", "FR", "IN", "BR", "JP", "CA", "ES", "IT", "NL", "SE"]
STATES = ["CREATED", "PAID", "PACKED", "SHIPPED", "DELIVERED", "CANCELLED"]
ORDER_SCHEMA = {
    "type": "record",
    "name": "Order",
    "fields": [
        {"name": name, "type": "long" if name in ("id", "customer", "created_ms", "quantity", "cents") else "string"}
        for name in ("id", "customer", "created_ms", "state", "country", "product", "quantity", "cents", "currency", "channel", "email")
    ],
}


def avro(value):
    """Encodes a long or a string."""
    if isinstance(value, str):
        return avro(len(value.encode())) + value.encode()
    rest, encoded = (value << 1) ^ (value >> 63), bytearray()
    while rest > 127:
        encoded.append(rest & 127 | 128)
        rest >>= 7
    return bytes(encoded) + bytes([rest])


def framed(schema_id, order):
    return struct.pack(">bi", 0, schema_id) + b"".join(map(avro, order.values()))


def compact(document):
    return json.dumps(document, separators=(",", ":")).encode()


class Samples:
    """Each stream is a method, which returns the key and the value of a record."""

    def __init__(self):
        self.random = random.Random(1)
        self.sessions = [self.uuid() for _ in range(5000)]

    def uuid(self):
        return str(uuid.UUID(int=self.random.getrandbits(128), version=4))

    def rank(self, count):
        """Follows Zipf's law."""
        return int((count + 1) ** self.random.random()) - 1

    def pick(self, choices):
        return choices[self.rank(len(choices))]

    def path(self):
        return f"/{self.pick(WORDS)}/{self.pick(WORDS)}/{self.rank(50000)}"

    def visitor(self):
        """A session keeps its user, address, country and browser."""
        session = self.pick(self.sessions)
        number = int(session[:8], 16)
        return session, number % 10**7, ".".join(map(str, number.to_bytes(4))), COUNTRIES[number % 12], AGENTS[number % len(AGENTS)]

    def order(self, number, time_ms):
        customer = self.random.randrange(10**6)
        values = [10**7 + number, customer, time_ms, self.pick(STATES), self.pick(COUNTRIES), f"SKU-{self.rank(50000):06}"]
        values += [1 + self.rank(5), self.random.randrange(100, 50000), self.pick(["USD", "EUR", "GBP"])]
        values += [self.pick(["web", "ios", "android"]), f"customer{customer}@example.com"]
        return dict(zip((field["name"] for field in ORDER_SCHEMA["fields"]), values, strict=True))

    def json_clicks(self, _number, time_ms):
        session, user, address, country, agent = self.visitor()
        event = {"event_id": self.uuid(), "type": self.pick(["page_view", "click", "scroll", "add_to_cart", "purchase"]), "time": time_ms}
        event |= {"user_id": user, "session_id": session, "url": f"https://shop.example.com{self.path()}", "referrer": self.path()}
        return b"%d" % user, compact(event | {"ip": address, "country": country, "user_agent": agent, "load_ms": self.rank(3000)})

    def json_changes(self, number, time_ms):
        after = self.order(number, time_ms)
        before = after | {"state": self.pick(STATES)} if self.random.random() < 0.6 else None
        source = {"connector": "postgresql", "name": "shop", "ts_ms": time_ms, "snapshot": "false", "db": "shop", "table": "orders"}
        source |= {"txId": 7000000 + number // 3, "lsn": 9 * 10**9 + 400 * number + self.random.randrange(400)}
        change = {"before": before, "after": after, "source": source, "op": "u" if before else "c", "ts_ms": time_ms + self.rank(200)}
        return compact({"id": after["id"]}), compact(change)

    def avro_orders(self, number, time_ms):
        order = self.order(number, time_ms)
        return b"%d" % order["id"], framed(1, order)

    def access_log(self, _number, time_ms):
        _, _, address, _, agent = self.visitor()
        when = datetime.fromtimestamp(time_ms / 1000, UTC).strftime("%d/%b/%Y:%H:%M:%S %z")
        request = f'"{self.pick(["GET", "GET", "POST"])} {self.path()} HTTP/1.1" {self.pick([200, 200, 200, 304, 302, 404, 500])}'
        return b"", f'{address} - - [{when}] {request} {self.random.randrange(200, 90000)} "{self.path()}" "{agent}"'.encode()

    def application_log(self, _number, time_ms):
        when = datetime.fromtimestamp(time_ms / 1000, UTC).isoformat(timespec="milliseconds")
        service = self.pick(WORDS)
        message = self.pick([
            f"Completed request {self.path()} in {self.rank(2000)} ms",
            f"Loaded {self.rank(500)} rows for customer {self.random.randrange(10**6)}",
            f"Cache miss for the key {service}:{self.rank(50000)}",
            f"Retrying the call to {self.pick(WORDS)}-service after a timeout, attempt {1 + self.rank(4)}",
        ])  # fmt: skip
        origin = f"[http-worker-{self.random.randrange(32)}] com.example.{service}.{service.title()}Service"
        level = self.pick(["INFO", "INFO", "DEBUG", "WARN"])
        return b"", f"{when} {level} {origin} trace={self.random.randbytes(16).hex()} - {message}".encode()

    def random_values(self, _number, _time_ms):
        return b"", self.random.randbytes(1000)


STREAMS = ["json_clicks", "json_changes", "avro_orders", "access_log", "application_log"]


def generate(directory, stream, value_bytes):
    """Writes a file for Produce.java, with about 1 000 records for each second of the last hour. Returns its path."""
    samples = Samples()
    time_ms = int(time.time() * 1000) - 3600000
    with (directory / stream).open("wb") as file:
        for number in itertools.count():
            time_ms += samples.random.randrange(3)
            key, value = getattr(samples, stream)(number, time_ms)
            file.write(struct.pack(">qii", time_ms, len(key), len(value)) + key + value)
            value_bytes -= len(value)
            if value_bytes <= 0:
                return directory / stream


def produce(cluster, loads):
    """Each load is a topic, a codec, a file, and the number of its repetitions."""
    words = [word for load in loads for word in load]
    output_of([*JAVA, "-cp", CACHE / "kafka/*", Path(__file__).with_name("Produce.java"), cluster.first.address, *words])
