"""A private machine: its hosts file, name server, packet filter, object store and nodes. Runs inside the namespaces."""

import os
import socket
import struct
import subprocess
import threading
import time
import urllib.request
from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition
from processes import KEY, launch, launch_minio, wait_for

STRANDLINE = os.environ["STRANDLINE"]


def sh(command):
    return subprocess.run(command, shell=True, check=True, stdout=subprocess.PIPE, text=True).stdout


def page(url):
    try:
        return urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=2).read().decode()
    except OSError:
        return None


def drop(match):
    sh(f"iptables -w -A INPUT {match} -j DROP")


class Machine:
    def __init__(self, directory):
        self.directory = directory
        self.nodes = []
        directory.mkdir()
        sh("ip link set lo up")
        files = {"hosts": "", "resolv.conf": "nameserver 127.0.0.53\n", "nsswitch.conf": "hosts: files dns\n", "host.conf": "multi on\n"}
        for name, text in files.items():
            (directory / name).write_text(text)
            sh(f"mount --bind {directory / name} /etc/{name}")
        socket.sethostname("kafka-0")
        self.set_hosts()

    def set_hosts(self, *lines):
        (self.directory / "hosts").write_text("\n".join(["127.0.0.1 localhost", *lines, ""]))

    def serve_names(self, delay):
        """Every name has the address 127.0.0.1, and each response takes `delay` seconds."""
        server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        server.bind(("127.0.0.53", 53))

        def respond(query, client):
            end = query.index(0, 12) + 5
            is_ipv4 = query[end - 4 : end - 2] == b"\0\1"
            record = struct.pack(">HHHIH4B", 0xC00C, 1, 1, 0, 4, 127, 0, 0, 1) if is_ipv4 else b""
            time.sleep(delay)
            server.sendto(query[:2] + struct.pack(">5H", 0x8180, 1, is_ipv4, 0, 0) + query[12:end] + record, client)

        def serve():
            while True:
                threading.Thread(target=respond, args=server.recvfrom(512), daemon=True).start()

        threading.Thread(target=serve, daemon=True).start()

    def start_store(self, port=9000):
        """Starts a MinIO on all addresses; returns its directory."""
        data = self.directory / f"minio-{port}"
        launch_minio(os.environ["MINIO"], f":{port}", data)
        wait_for("MinIO", lambda: page(f"http://127.0.0.1:{port}/minio/health/ready") is not None)
        return data

    def node(self, number=1, properties="", host="localhost", voters=(1,)):
        """Node `number` listens on all addresses, at ports of its own; `host` may have `{}` for a node's number."""
        text = f"""
node.id={number}
process.roles=broker,controller
controller.listener.names=CONTROLLER
controller.quorum.voters={",".join(f"{n}@{host.format(n)}:{9200 + n}" for n in voters)}
listeners=CLIENT://:{9090 + number},INTERNAL://:{9100 + number},CONTROLLER://:{9200 + number}
advertised.listeners=CLIENT://127.0.0.1:{9090 + number},INTERNAL://{host.format(number)}:{9100 + number}
listener.security.protocol.map=CLIENT:PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT
inter.broker.listener.name=INTERNAL
strandline.http.listener=127.0.0.1:{9640 + number}
log.dirs={self.directory}/node{number}/logs
default.replication.factor={len(voters)}
min.insync.replicas={len(voters)}
offsets.topic.replication.factor={len(voters)}
offsets.topic.num.partitions=1
transaction.state.log.num.partitions=1
{properties}
"""
        self.nodes.append(Node(number, self.directory / f"node{number}", text))
        return self.nodes[-1]

    def cluster(self, host):
        nodes = [self.node(number, host=host, voters=(1, 2, 3)) for number in (1, 2, 3)]
        for node in nodes:
            node.launch()
        return nodes, wait_for("a cluster", lambda: all(node.status() == '{"status":"ready"}' for node in nodes))


def store_properties(endpoint, url="s3://bucket/prefix"):
    return f"""
remote.log.storage.system.enable=true
remote.log.manager.task.interval.ms=200
log.retention.check.interval.ms=200
strandline.remote.store.url={url}
strandline.remote.store.endpoint={endpoint}
strandline.remote.store.access.key.id={KEY[0]}
strandline.remote.store.secret.access.key={KEY[1]}
strandline.remote.store.create.bucket=true
"""


class Node:
    def __init__(self, number, directory, properties):
        directory.mkdir(exist_ok=True)
        self.number, self.directory, self.address = number, directory, f"127.0.0.1:{9090 + number}"
        self.config, self.process = directory / "server.properties", None
        self.config.write_text(properties)
        self.log_start = 0
        self.binary, self.variables = STRANDLINE, {"PATH": os.environ["PATH"], "AWS_EC2_METADATA_DISABLED": "true"}
        # Runs before the binary, in a mount namespace of its own.
        self.setup = ":"

    def command(self, action):
        return ["unshare", "--mount", "sh", "-ec", f'{self.setup}; exec "$@"', "sh", self.binary, action, self.config]

    def check(self):
        return subprocess.run(self.command("check"), env=self.variables, check=True, stdout=subprocess.PIPE, text=True).stdout

    def launch(self, wrapper=()):
        log = self.directory / "log"
        self.log_start = log.stat().st_size if log.exists() else 0
        self.process = launch([*wrapper, *self.command("server")], log, self.variables)

    def start(self):
        self.launch()
        wait_for("the start", lambda: self.process.poll() is not None or self.status())
        assert self.process.poll() is None, "the node has ended"
        return self

    def stop(self):
        self.process.terminate()
        assert self.process.wait(30) == 0

    def status(self):
        return page(f"http://127.0.0.1:{9640 + self.number}/readyz")

    def log(self):
        """The output since the last launch."""
        return (self.directory / "log").read_bytes()[self.log_start :].decode()

    def threads(self):
        """The names, in the order in which the threads have started."""
        paths = sorted(Path(f"/proc/{self.process.pid}/task").glob("*/comm"), key=lambda path: int(path.parent.name))
        return [path.read_text().strip() for path in paths]

    def create_topic(self, topic, options=""):
        sh(f"{STRANDLINE} kafka-topics --bootstrap-server {self.address} --create --topic {topic} {options}")

    def write(self, topic, count, partitions=1):
        """Returns the values of each partition."""
        values = [f"{number} {'x' * 1000}".encode() for number in range(count)]
        producer, errors = Producer({"bootstrap.servers": self.address, "enable.idempotence": True, "batch.num.messages": 10}), []
        for partition in range(partitions):
            for value in values:
                producer.produce(topic, value, partition=partition, on_delivery=lambda error, _: errors.append(error))
        assert producer.flush(60) == 0 and not any(errors), errors
        return values

    def offload(self, topic, partitions=1):
        """Writes a tiered topic, and waits until its first segments are only in the store."""
        configs = ["remote.storage.enable=true", "local.retention.bytes=1", "segment.bytes=1048576"]
        self.create_topic(topic, f"--partitions {partitions} --config " + " --config ".join(configs))
        values = self.write(topic, 2500, partitions)
        command = f"{STRANDLINE} kafka-get-offsets --bootstrap-server {self.address} --topic {topic} --time earliest-local"
        wait_for("local deletion", lambda: ":0\n" not in sh(command))
        return values

    def reader(self, topic, partitions=1):
        consumer = Consumer({"bootstrap.servers": self.address, "group.id": "unused", "enable.auto.commit": False})
        consumer.assign([TopicPartition(topic, partition, 0) for partition in range(partitions)])
        return consumer

    def read(self, topic, count, partitions=1):
        """Returns the values of each partition, which must be the same."""
        consumer = self.reader(topic, partitions)
        messages = consumer.consume(count * partitions, 90)
        consumer.close()
        each = [[message.value() for message in messages if message.partition() == partition] for partition in range(partitions)]
        assert all(values == each[0] for values in each), [len(values) for values in each]
        return each[0]
