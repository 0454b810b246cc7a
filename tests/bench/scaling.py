"""Adds two brokers to three and removes them again, under load; and times the planner."""

import json
import subprocess
import time

from peers import LOAD, STRANDLINE, Broker, Cluster, Minio, fill_cold, free_port, wait_until

PARTITIONS = 300
RECORDS_PER_SECOND = 500
PRODUCER_SECONDS = 5


def status(cluster):
    command = [STRANDLINE, "cluster", "status", "--json", "--http", cluster.first.http]
    return json.loads(subprocess.run(command, check=False, stdout=subprocess.PIPE).stdout)


def unevenness(cluster, count):
    """How far the broker that is furthest from the mean is from it, in percent."""
    counts = [broker[count] for broker in status(cluster)["brokers"]]
    mean = sum(counts) / len(counts)
    return 100 * max(abs(one - mean) for one in counts) / mean


class Producer:
    """Produces without a pause while a command runs. A failed produce ends the benchmark."""

    def __init__(self, broker):
        self.broker, self.records = broker, 0

    def beside(self, work):
        """`work`: a started process. Returns its seconds."""
        began, ended = time.monotonic(), None
        while ended is None:
            flags = ("--rate", RECORDS_PER_SECOND, "--warmup", 0, "--duration", PRODUCER_SECONDS)
            with subprocess.Popen(self.broker.load_command("produce", "cold", *flags), stdout=subprocess.PIPE) as load:
                while load.poll() is None and work.poll() is None:
                    time.sleep(0.05)
                ended = None if work.poll() is None else time.monotonic()
                self.records += json.load(load.stdout)["acknowledged"]
        if work.returncode != 0:
            raise SystemExit(f"{work.args} failed")
        return ended - began


def scaling(kind, megabytes):
    """3 → 5 → 3 brokers with 300 tiered partitions, beside a producer."""
    minio = Minio()
    cluster = Cluster(kind, minio, tiered=True)
    filled = fill_cold(cluster.first, megabytes, PARTITIONS, segment_bytes=1 << 20)
    added = [Broker(kind, minio, tiered=True, node=node, members=cluster.members | {node: (free_port(), None)}) for node in (4, 5)]
    for broker in added:
        broker.launch()
    wait_until("five brokers are up", lambda: [broker["state"] for broker in status(cluster)["brokers"]] == ["up"] * 5)
    producer, figures = Producer(cluster.first), {}

    def operate(name, script):
        words = ["sh", "-ec", script, STRANDLINE, cluster.first.http]
        figures[f"{name} (s)"] = producer.beside(subprocess.Popen(words, stdout=subprocess.DEVNULL))
        for count in ("replicas", "leaders"):
            figures[f"{name}: {count}, furthest from the mean (%)"] = unevenness(cluster, count)

    operate("3 to 5", '"$0" cluster balance --http "$1"')
    received = sum(sum(broker.metrics("kafka_server_brokertopicmetrics_replicationbytesin_total").values()) for broker in added)
    held = sum(broker["local_bytes"] for broker in status(cluster)["brokers"] if broker["id"] > len(cluster.brokers))
    figures["bytes that the new brokers received / hold"] = received / held
    operate("5 to 3", 'for words in "5 --no-wait" 4 5; do "$0" cluster decommission $words --http "$1"; done')
    written = filled + int(producer.records)
    stored = sum(cluster.first.offsets("cold", -1).values())
    if stored != written:
        raise SystemExit(f"{written} records were acknowledged, and the partitions end at {stored}")
    cluster.first.load("consume", "cold", "--records", written)
    figures["records acknowledged and read back"] = written
    for process in (*added, cluster, minio):
        process.stop()
    return figures


def planner(_kind, _megabytes):
    """A balance plan for 100 brokers, ten of them new, and 100 000 partitions."""
    cases = {"three racks": (), "one rack": ("--racks", "1"), "seven racks, five brokers draining": ("--racks", "7", "--draining", "5")}
    return {f"{name} (s)": json.loads(subprocess.check_output([LOAD, "plan", *flags]))["seconds"] for name, flags in cases.items()}
