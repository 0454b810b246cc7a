"""Runs Bystander.java over a listener with TLS, SCRAM and ACLs, and checks its records."""

import collections
import os
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from cluster import Cluster, measured
from machine import STRANDLINE, Machine, sh, wait_for
from soak_disturbances import FLUSH_MS, SLOW_DISK

PROPERTIES = """
listeners=CLIENT://:909NODE,INTERNAL://:910NODE,CONTROLLER://:920NODE,SECURE://:930NODE
advertised.listeners=CLIENT://127.0.0.1:909NODE,INTERNAL://127.0.0.1:910NODE,SECURE://127.0.0.1:930NODE
listener.security.protocol.map=CLIENT:PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT,SECURE:SASL_SSL
sasl.enabled.mechanisms=SCRAM-SHA-256
strandline.authority.secret=4f1c9a7be02d58c3a6917e40bd25f8c6
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS
"""
CLIENT = """
bootstrap.servers=127.0.0.1:9301,127.0.0.1:9302,127.0.0.1:9303
security.protocol=SASL_SSL
sasl.mechanism=SCRAM-SHA-256
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="bystander" password="secret";
ssl.truststore.type=PEM
ssl.truststore.location={directory}/ca.pem
state.dir={directory}/streams
group.id=bystander
auto.offset.reset=earliest
isolation.level=read_committed
"""
JAVA = ["java", "-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]
# The longest delay of each event, unless a disk is slow.
MAX_SECONDS = {"acknowledged": 3, "arrived": 5}
# Every partition has a replica on the slow disk, so these limits count its flushes. A write waits for the follower's running fetch and
# for its own, and each fetch waits for the running flush and for its own. A roll adds eight flushes, and the soak's topics roll every
# five seconds. The journal's expiry adds six, once a minute. A record then waits for the running transaction and for its own, which
# have eight writes each.
MAX_FLUSHES = {"acknowledged": 25, "arrived": 200}


class Bystander:
    def __init__(self, machine: Machine, cluster: Cluster) -> None:
        self.output, self.log, settings = (machine.directory / f"bystander.{kind}" for kind in ("out", "log", "properties"))
        for topic in ("bystander-in", "bystander-out"):
            cluster.create(topic, 3, "remote.storage.enable=true segment.ms=5000 local.retention.ms=5000 retention.ms=120000")
        cluster.tool("kafka-configs", "--alter --user bystander --add-config 'SCRAM-SHA-256=[password=secret]'")
        resources = "--topic bystander --group bystander --transactional-id bystander --resource-pattern-type prefixed"
        cluster.tool("kafka-acls", f"--add --allow-principal User:bystander --operation All {resources}")
        (machine.directory / "ca.pem").write_text(sh(f"{STRANDLINE} authority {cluster.first.config}"))
        settings.write_text(CLIENT.format(directory=machine.directory))
        command = [*JAVA, "-cp", os.environ["CLASSPATH"], Path(__file__).with_name("Bystander.java"), settings]
        with open(self.output, "w") as output, open(self.log, "w") as log:
            self.process = subprocess.Popen(command, stdout=output, stderr=log)
        self.wait_until_caught_up(120)

    def events(self, event: str = "arrived") -> list[tuple[int, float, float]]:
        """The key of each record, and the times of its sending and of the event."""
        self.require_running()
        lines = (line.split() for line in self.output.read_text().split("\n")[:-1])
        return [(int(key), int(sent) / 1000, int(ended) / 1000) for kind, key, sent, ended in lines if kind == event]

    def require_running(self) -> None:
        assert self.process.poll() is None, self.log.read_text()[-3000:]

    def wait_until_caught_up(self, seconds: float) -> None:
        now = time.time()
        wait_for("the bystander's records", lambda: len({key % 3 for key, sent, _ in self.events() if sent > now}) == 3, seconds)

    def judge(self, disturbance_at: Callable[[float], str | None]) -> None:
        """Each record must have arrived once, in the order of its partition, and in time."""
        self.wait_until_caught_up(15)
        arrivals = self.events()
        for partition in range(3):
            keys = [key for key, _, _ in arrivals if key % 3 == partition]
            wrong = [(place, key) for place, key in enumerate(keys) if key != partition + 3 * place]
            assert not wrong, f"partition {partition} has wrong records, by place and key: {wrong[:5]}"
        faults = [fault for event in MAX_SECONDS for fault in self.faults_of_delays(event, disturbance_at)]
        assert not faults, faults

    def faults_of_delays(self, event: str, disturbance_at: Callable[[float], str | None]) -> Iterator[str]:
        delays = collections.defaultdict(list)
        for _, sent, ended in self.events(event):
            if disturbance := disturbance_at(sent):
                delays[SLOW_DISK if disturbance_at(ended) == SLOW_DISK else disturbance].append(ended - sent)
        for disturbance, seconds in delays.items():
            seconds.sort()
            median, p99 = seconds[len(seconds) // 2], seconds[len(seconds) * 99 // 100]
            figures = f"{len(seconds)} records {event} with {disturbance}: "
            figures += f"median {median:.2f} s, p99 {p99:.2f} s, at most {seconds[-1]:.2f} s"
            measured(figures)
            if seconds[-1] > (MAX_FLUSHES[event] * FLUSH_MS / 1000 if disturbance == SLOW_DISK else MAX_SECONDS[event]):
                yield f"too late: {figures}"
            if disturbance == SLOW_DISK and median < FLUSH_MS / 1000:
                yield f"the disk was not slow: {figures}"
