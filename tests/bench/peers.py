"""The processes that the benchmark starts: brokers of both kinds, MinIO, load generators."""

import atexit
import contextlib
import json
import os
import pathlib
import random
import re
import shutil
import signal
import socket
import ssl
import struct
import subprocess
import sys
import tempfile
import time
import urllib.request

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1] / "harness"))
from processes import launch, wait_for

ROOT = pathlib.Path(__file__).resolve().parents[2]
CACHE = pathlib.Path(subprocess.check_output(["bash", "-c", 'source tests/harness/cache.sh && printf %s "$CACHE"'], cwd=ROOT, text=True))
JARS = CACHE / "kafka"
STRANDLINE = pathlib.Path(os.environ.get("STRANDLINE") or ROOT / "target/profiling/strandline").absolute()
# Contestants whose names end like this run the binary that strandline is compared with.
BEFORE = "-before"
BINARIES = {}
LOAD = pathlib.Path(os.environ.get("LOAD") or ROOT / "target/profiling/load").absolute()
# The command that starts each broker; see disks.py.
LAUNCHER = []
RECORD = 1024
FRANZ = CACHE / "bin/franz-bench"
TOOLS = "org.apache.kafka.tools."
# A property with this name is added to `listeners`.
MORE_LISTENERS = "listeners+="
TICKS = os.sysconf("SC_CLK_TCK")
NEVER = str(2**63 - 1)
WARM_UP_SECONDS = 60
given_ports = set()


def install():
    """Optimised binaries, Kafka's jars and MinIO, where they are not there yet, and the client of franz-go."""
    programs = [("strandline", path) for path in BINARIES.values()]
    programs += [(name, os.environ.get(name.upper(), "")) for name in ("strandline", "load")]
    # A wrong path is reported before anything is built.
    for name, path in sorted(programs, key=lambda program: not program[1]):
        if subprocess.run([ROOT / "tests/bench/binary", name, path], stdout=subprocess.DEVNULL, check=False).returncode:
            raise SystemExit(1)
    if not JARS.exists():
        subprocess.run(["mvn", "-q", "-B", "dependency:copy-dependencies", f"-DoutputDirectory={JARS}"], cwd=ROOT / "tests/compat", check=True)
    if not (CACHE / "bin/minio").exists():
        subprocess.run(["go", "install", "github.com/minio/minio@latest"], env=os.environ | {"GOBIN": str(CACHE / "bin"), "CGO_ENABLED": "0"}, check=True)
    subprocess.run(["go", "build", "-o", str(FRANZ), "."], cwd=ROOT / "tests/bench/franz", check=True)


def java(*args, heap="512m"):
    return ["java", f"-Xmx{heap}", f"-Xms{heap}", "-cp", f"{JARS}/*", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", *args]


def free_port():
    """A port that nobody listens on, each once, below those that the kernel gives to outgoing connections."""
    while True:
        port = random.randrange(12_000, 32_000)
        with socket.socket() as s:
            if port not in given_ports and s.connect_ex(("127.0.0.1", port)) != 0:
                given_ports.add(port)
                return port


def wait_until(what, condition, seconds=120):
    wait_for(what, condition, seconds)


class Process:
    """A child process with a directory of its own."""

    def __init__(self, name):
        self.directory = pathlib.Path(tempfile.mkdtemp(prefix=f"bench-{name}-"))
        self.process = None

    def spawn(self, command, environment=None):
        variables = dict(os.environ) | (environment or {})
        self.process = launch(command, self.directory / "out.log", variables, cwd=self.directory, process_group=0)
        atexit.register(self.abandon)

    def abandon(self):
        """A benchmark that fails leaves no process behind."""
        if self.process.poll() is None:
            os.killpg(self.process.pid, signal.SIGKILL)

    def cpu(self):
        # The clock of clock_getcpuclockid(3), which is finer than the ticks in /proc.
        return time.clock_gettime(~self.process.pid << 3 | 2)

    def resident(self):
        pages = int(pathlib.Path(f"/proc/{self.process.pid}/statm").read_text().split()[1])
        return pages * os.sysconf("SC_PAGE_SIZE") / 1e6

    def kill(self):
        self.process.send_signal(signal.SIGKILL)
        self.process.wait()

    def give_way(self):
        """From here on it only gets processor time that nobody else wants."""
        for task in os.listdir(f"/proc/{self.process.pid}/task"):
            os.sched_setscheduler(int(task), os.SCHED_IDLE, os.sched_param(0))

    def stop(self):
        os.killpg(self.process.pid, signal.SIGTERM)
        self.process.wait(60)
        shutil.rmtree(self.directory, ignore_errors=True)


class Certificate:
    """A key that a broker and its clients trust, for a second listener with TLS 1.3."""

    def __init__(self):
        self.directory = pathlib.Path(tempfile.mkdtemp(prefix="bench-tls-"))
        self.port = free_port()
        key, certificate = self.directory / "key.pem", self.directory / "certificate.pem"
        subprocess.run(
            ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2", "-subj", "/CN=localhost",
             "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", str(key), "-out", str(certificate)],
            check=True, capture_output=True,
        )
        (self.directory / "store.pem").write_text(key.read_text() + certificate.read_text())
        self.client = self.directory / "client.properties"
        trusted = f"ssl.truststore.type=PEM\nssl.truststore.location={certificate}\n"
        self.client.write_text(f"security.protocol=SSL\nssl.enabled.protocols=TLSv1.3\n{trusted}")

    def properties(self):
        """A broker's; `listeners` is completed by the broker."""
        return (
            "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SSL:SSL", "ssl.keystore.type=PEM",
            f"ssl.keystore.location={self.directory}/store.pem", "ssl.enabled.protocols=TLSv1.3", f"{MORE_LISTENERS}SSL://127.0.0.1:{self.port}",
        )

    def greet(self, broker, resumes, seconds=5):
        """Connections that ask one question, for each second of the broker's processor time, and the share that resumed a session."""
        context = ssl.create_default_context(cafile=self.directory / "certificate.pem")
        context.set_ecdh_curve("X25519")  # As Java's clients, whatever OpenSSL is configured to prefer.
        question = struct.pack(">ihhih", 10, 18, 0, 1, -1)  # ApiVersions
        session, count, resumed, before, end = None, 0, 0, broker.cpu(), time.monotonic() + seconds
        while time.monotonic() < end:
            with socket.create_connection(("127.0.0.1", self.port)) as connection:
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                with context.wrap_socket(connection, server_hostname="127.0.0.1", session=session) as client:
                    client.sendall(question)
                    client.recv(1 << 16)  # The ticket comes before the answer.
                    session = client.session if resumes else None
                    resumed += client.session_reused
                    with contextlib.suppress(OSError):
                        client.unwrap()  # Java forgets a session that ends without close_notify.
            count += 1
        spent = broker.cpu() - before
        return spent / count, (count / spent, resumed / count)

    def remove(self):
        shutil.rmtree(self.directory)


class Minio(Process):
    USER, PASSWORD = "strandline", "strandline-secret"

    def __init__(self):
        super().__init__("minio")
        self.endpoint = f"http://127.0.0.1:{free_port()}"
        address = self.endpoint.removeprefix("http://")
        self.spawn(
            [str(CACHE / "bin/minio"), "server", "--quiet", "--address", address, str(self.directory / "data")],
            {"MINIO_ROOT_USER": self.USER, "MINIO_ROOT_PASSWORD": self.PASSWORD},
        )
        wait_until("MinIO starts", self.is_live)

    def is_live(self):
        try:
            return urllib.request.urlopen(f"{self.endpoint}/minio/health/live", timeout=1).status == 200
        except OSError:
            return False


class Late(Process):
    """A store whose answers arrive so many seconds late, from `begin` on."""

    USER, PASSWORD = Minio.USER, Minio.PASSWORD

    def __init__(self, minio, seconds):
        super().__init__("late")
        port = free_port()
        self.endpoint = f"http://127.0.0.1:{port}"
        self.spawn(["python3", str(ROOT / "tests/bench/late.py"), str(port), minio.endpoint.rsplit(":", 1)[1], str(seconds)])
        wait_until("the proxy starts", lambda: self.is_there(port))

    def begin(self):
        self.process.send_signal(signal.SIGUSR1)

    @staticmethod
    def is_there(port):
        with socket.socket() as s:
            return s.connect_ex(("127.0.0.1", port)) == 0


class Broker(Process):
    """One broker on an empty directory: kind is `kafka`, `strandline` (Kafka's flush setting) or `flushed` (our default);
    the last two with `-before` are another binary.

    With `minio` the cold tier is on: in that MinIO, for Kafka in its test store, a local directory.
    """

    def __init__(self, kind, minio=None, tiered=False, properties=(), node=1, members=None):
        """`members`: client and controller port of every node of a cluster, this one among them; it is not started then.
        A node without a controller port is only a broker."""
        super().__init__(kind)
        self.kind = kind
        self.node = node
        alone = members is None
        members = members or {node: (free_port(), free_port())}
        self.port, controller = members[node]
        self.http = f"127.0.0.1:{free_port()}"
        self.config = self.directory / "server.properties"
        members = {n: ports for n, ports in members.items() if ports[1]}
        voters = ",".join(f"{n}@127.0.0.1:{ports[1]}" for n, ports in members.items())
        replicas = min(3, len(members))
        lines = [
            "process.roles=broker" + (",controller" if controller else ""), f"node.id={node}", f"controller.quorum.voters={voters}",
            "controller.listener.names=CONTROLLER",
            f"listeners=PLAINTEXT://127.0.0.1:{self.port}" + (f",CONTROLLER://127.0.0.1:{controller}" if controller else ""),
            f"log.dirs={self.directory}/data", "num.partitions=6", f"offsets.topic.replication.factor={replicas}",
            f"default.replication.factor={replicas}", f"min.insync.replicas={(replicas + 1) // 2}",
            f"transaction.state.log.replication.factor={replicas}", "transaction.state.log.min.isr=1",
            f"share.coordinator.state.topic.replication.factor={replicas}", "share.coordinator.state.topic.min.isr=1",
            "group.initial.rebalance.delay.ms=0",
            f"log.flush.interval.messages={'1' if kind.removesuffix(BEFORE) == 'flushed' else NEVER}",
        ]
        if tiered:
            lines += ["remote.log.storage.system.enable=true", "remote.log.manager.task.interval.ms=500", "log.retention.check.interval.ms=1000"]
        if kind == "kafka" and tiered:
            lines += [
                "remote.log.storage.manager.class.name=org.apache.kafka.server.log.remote.storage.LocalTieredStorage",
                "remote.log.storage.manager.impl.prefix=rsm.config.", f"rsm.config.dir={self.directory}/remote",
                "remote.log.metadata.manager.listener.name=PLAINTEXT", "rlmm.config.remote.log.metadata.topic.replication.factor=1",
            ]
        if kind != "kafka":
            lines.append(f"strandline.http.listener={self.http}")
            if tiered:
                lines += [
                    # A prefix belongs to one cluster, which its controllers' ports name here.
                    "strandline.remote.store.url=s3://bench/" + "-".join(str(ports[1]) for ports in members.values()), f"strandline.remote.store.endpoint={minio.endpoint}",
                    f"strandline.remote.store.access.key.id={minio.USER}", f"strandline.remote.store.secret.access.key={minio.PASSWORD}",
                    "strandline.remote.store.create.bucket=true",
                ]
        for property in properties:
            if property.startswith(MORE_LISTENERS):
                lines[4] += "," + property.removeprefix(MORE_LISTENERS)
            else:
                lines.append(property)
        self.config.write_text("\n".join(lines) + "\n")
        if kind == "kafka":
            subprocess.run(
                java("kafka.tools.StorageTool", "format", "-t", "AAAAAAAAAAAAAAAAAAAAAQ", "-c", str(self.config)),
                check=True, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
            )
        if alone:
            self.first_ack = self.start("probe")

    def binary(self):
        return BINARIES[BEFORE] if self.kind.endswith(BEFORE) else STRANDLINE

    def launch(self):
        self.spawn(LAUNCHER + (java("kafka.Kafka", str(self.config), heap="1g") if self.kind == "kafka" else [str(self.binary()), "server", str(self.config)]))

    def start(self, topic):
        """Starts the process; returns the seconds to its first acknowledged record."""
        started = time.monotonic()
        self.launch()
        self.wait_for_acknowledgement(topic)
        return time.monotonic() - started

    def wait_for_acknowledgement(self, topic):
        deadline = time.monotonic() + 60
        while time.monotonic() < deadline:
            probe = subprocess.run(
                ["kcat", "-b", self.bootstrap, "-P", "-t", topic, "-X", "acks=all", "-X", "message.timeout.ms=3000",
                 "-X", "reconnect.backoff.max.ms=20", "-X", "reconnect.backoff.ms=5", "-X", "topic.metadata.refresh.fast.interval.ms=10"],
                input=b"x\n", stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
            )
            if probe.returncode == 0:
                return
        raise SystemExit(f"{self.kind} did not start; see {self.directory}/out.log")

    @property
    def first(self):
        """The broker that clients bootstrap from, as in a cluster."""
        return self

    @property
    def bootstrap(self):
        return f"127.0.0.1:{self.port}"

    def create_topic(self, topic, partitions=None, replicas=None, **configs):
        """`replicas`: Kafka's form of an assignment, in place of a count of partitions."""
        shape = ["--replica-assignment", replicas] if replicas else ["--partitions", str(partitions)]
        options = [f for key, value in configs.items() for f in ("--config", f"{key.replace('_', '.')}={value}")]
        subprocess.run(
            java(TOOLS + "TopicCommand", "--bootstrap-server", self.bootstrap, "--create", "--topic", topic, *shape, *options),
            check=True, stdout=subprocess.DEVNULL,
        )

    def offsets(self, topic, time_spec):
        """Partition → offset."""
        out = subprocess.run(
            java(TOOLS + "GetOffsetShell", "--bootstrap-server", self.bootstrap, "--topic", topic, "--time", str(time_spec)),
            check=True, capture_output=True, text=True,
        ).stdout
        return {int(line.split(":")[1]): int(line.split(":")[2]) for line in out.splitlines() if line.count(":") == 2}

    def metrics(self, name):
        """Label text → value of one metric of ours."""
        page = urllib.request.urlopen(f"http://{self.http}/metrics", timeout=10).read().decode()
        return {m[1]: float(m[2]) for m in re.finditer(rf"^{name}(?:{{(.*)}})? (\S+)$", page, re.M)}

    def reached(self, secured):
        """The address for a client, and the options that it needs there."""
        return (f"127.0.0.1:{secured.port}", ["--command-config", str(secured.client)]) if secured else (self.bootstrap, [])

    def warm_up(self, *load, nodes=1):
        """Gives Kafka's JVMs a minute of small requests each, in which they compile. Strandline has nothing to compile."""
        if self.kind == "kafka":
            self.load(*load, "--warmup", 0, "--duration", WARM_UP_SECONDS * nodes)

    def perf_produce(self, topic, records, secured=None):
        """Kafka's own producer; MB/s (2^20) as it reports them."""
        bootstrap, options = self.reached(secured)
        out = subprocess.run(
            java(TOOLS + "ProducerPerformance", "--topic", topic, "--num-records", str(records), "--record-size", "1024", "--throughput", "-1", *options,
                 "--producer-props", f"bootstrap.servers={bootstrap}", "acks=all", "batch.size=131072", "linger.ms=5"),
            check=True, capture_output=True, text=True,
        ).stdout.strip().splitlines()[-1]
        return float(re.search(r"\(([\d.]+) MB/sec\)", out).group(1))

    def perf_consume(self, topic, records, secured=None):
        bootstrap, options = self.reached(secured)
        subprocess.run(
            java(TOOLS + "ConsumerPerformance", "--bootstrap-server", bootstrap, "--topic", topic, "--num-records", str(records), "--timeout", "60000", *options),
            check=True, capture_output=True, text=True,
        )

    def load(self, mode, topic, *flags):
        return json.loads(subprocess.run(self.load_command(mode, topic, *flags), check=True, stdout=subprocess.PIPE, text=True).stdout)

    def load_command(self, mode, topic, *flags):
        return [str(LOAD), mode, self.bootstrap, topic, *map(str, flags)]


class Cluster:
    """Three brokers of one kind, each a controller too. Topics have three replicas and a minimum of two in sync."""

    def __init__(self, kind, minio=None, tiered=False, properties=()):
        self.members = members = {node: (free_port(), free_port()) for node in (1, 2, 3)}
        self.brokers = [Broker(kind, minio, tiered, properties, node=node, members=members) for node in members]
        for broker in self.brokers:
            broker.launch()
        self.first.wait_for_acknowledgement("probe")
        self.wait_until_in_sync()

    @property
    def first(self):
        return self.brokers[0]

    def cpu(self):
        return sum(broker.cpu() for broker in self.brokers)

    def resident(self):
        return max(broker.resident() for broker in self.brokers)

    def reassign(self, topic, partition, replicas):
        """Returns when the partition is where it should be."""
        plan = self.first.directory / "plan.json"
        plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": topic, "partition": partition, "replicas": replicas}]}))
        tool = java(TOOLS + "reassign.ReassignPartitionsCommand", "--bootstrap-server", self.first.bootstrap, "--reassignment-json-file", str(plan))
        subprocess.run([*tool, "--execute"], check=True, stdout=subprocess.DEVNULL)

        def arrived():
            listed = subprocess.run(["kcat", "-b", self.first.bootstrap, "-L", "-J", "-t", topic], check=True, capture_output=True, text=True)
            found = json.loads(listed.stdout)["topics"][0]["partitions"][partition]
            return {r["id"] for r in found["replicas"]} == {r["id"] for r in found["isrs"]} == set(replicas)

        wait_until("the reassignment ends", arrived, 300)

    def lagging(self):
        """Partitions that a broker which answers counts as having fewer replicas in sync than they should."""
        for broker in self.brokers:
            listed = subprocess.run(["kcat", "-b", broker.bootstrap, "-L", "-J", "-m", "5"], capture_output=True, text=True)
            if listed.returncode == 0:
                topics = json.loads(listed.stdout)["topics"]
                partitions = [p for t in topics for p in t["partitions"]]
                return len([p for p in partitions if len(p["isrs"]) < len(p["replicas"]) or p["leader"] < 0]), len(partitions)
        return None, 0

    def wait_until_in_sync(self, partitions=1, seconds=120):
        wait_until("every replica is in sync", lambda: (lambda lag, known: lag == 0 and known >= partitions)(*self.lagging()), seconds)

    def stop(self):
        # Together: none of them waits for others to take over what it leads.
        for broker in self.brokers:
            os.killpg(broker.process.pid, signal.SIGTERM)
        for broker in self.brokers:
            broker.process.wait(60)
            shutil.rmtree(broker.directory, ignore_errors=True)


def fill_cold(broker, megabytes, count, **configs):
    """A topic of which everything but the active segments is in the cold tier only; returns its records."""
    broker.create_topic("cold", count, remote_storage_enable="true", local_retention_bytes=1, retention_ms=-1, **configs)
    broker.perf_produce("cold", megabytes * 1000)
    ends = broker.offsets("cold", -1)
    segment = configs.get("segment_bytes", 1 << 30) // RECORD

    def gone():
        starts = broker.offsets("cold", -4)
        return all(ends[p] - starts[p] <= segment for p in ends)

    wait_until("sealed segments leave the local disk", gone, 300)
    return sum(ends.values())
