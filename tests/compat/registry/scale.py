"""The time from a broker's start to a lookup of the newest of N versions, and the cost of the registry at the start of `dev`."""

import json
import os
import statistics
import subprocess
import sys
import time
import urllib.request

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

STRANDLINE = os.environ["STRANDLINE"]
LOAD_SECONDS, START_MS = 3, 10
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def schema(number):
    fields = [{"name": f"field_{number}_{index}", "type": ["null", "string"], "default": None} for index in range(10)]
    return json.dumps({"type": "record", "name": "Order", "fields": fields}, separators=(",", ":"))


def call(path, body=None):
    request = urllib.request.Request(
        os.environ["SCHEMA_REGISTRY_URL"] + path, body and json.dumps(body).encode(), {"Content-Type": "application/json"}
    )
    began = time.monotonic()
    return json.load(OPENER.open(request, timeout=30)), time.monotonic() - began


def fill(count):
    client = {"bootstrap.servers": os.environ["BOOTSTRAP_SERVERS"]}
    admin = AdminClient(client)
    admin.create_topics([NewTopic("_schemas", 1, config={"cleanup.policy": "compact"})])["_schemas"].result()
    producer = Producer({**client, "queue.buffering.max.messages": 0})
    for number in range(count):
        place = {"subject": f"topic-{number // 10}-value", "version": number % 10 + 1}
        key = json.dumps({"keytype": "SCHEMA", **place, "magic": 1}, separators=(",", ":"))
        producer.produce("_schemas", json.dumps({**place, "id": number + 1, "schema": schema(number), "deleted": False}), key)
    assert producer.flush(120) == 0
    subprocess.run([STRANDLINE, "registry", "adopt"], check=True, stdout=subprocess.DEVNULL)


def load(count):
    found, seconds = call(f"/schemas/ids/{count}")
    assert found["schema"] == schema(count - 1)
    each = statistics.median(call("/subjects/new/versions", {"schema": schema(-number).replace("-", "n")})[1] for number in range(1, 50))
    status = json.loads(subprocess.run([STRANDLINE, "registry", "status", "--json"], check=True, stdout=subprocess.PIPE).stdout)
    assert status["versions"] == count + 49, status
    print(f"measured: {count} versions load in {seconds:.2f} s and take {status['bytes'] / 1e6:.0f} MB")
    print(f"measured: a registration then takes {each * 1000:.1f} ms")
    assert seconds <= LOAD_SECONDS


def start_ms(*options):
    began = time.time()
    printed = subprocess.run([STRANDLINE, "dev", *options, "--", "date", "+%s.%N"], check=True, capture_output=True).stdout
    return (float(printed) - began) * 1000


if len(sys.argv) > 2:
    {"fill": fill, "load": load}[sys.argv[1]](int(sys.argv[2]))
else:
    for versions in (10_000, 100_000):
        for step in ("fill", "load"):
            subprocess.run(
                [STRANDLINE, "dev", "--data", f"{sys.argv[1]}{versions}", "--", sys.executable, __file__, step, str(versions)], check=True
            )
    later = statistics.median(start_ms() - start_ms("--registry", "none") for _ in range(30))
    print(f"measured: the registry delays the command of dev by {later:.1f} ms")
    assert later <= START_MS
    print("all values are right")
