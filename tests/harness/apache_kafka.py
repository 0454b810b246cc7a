"""One Apache Kafka node in a private machine, as the source of a cluster link. CLASSPATH names Kafka's jars."""

import os
import socket
from types import SimpleNamespace

from processes import launch, wait_for

PORT = 9094
ADDRESS = f"127.0.0.1:{PORT}"
PROPERTIES = f"""
process.roles=broker,controller
node.id=4
controller.quorum.voters=4@127.0.0.1:9204
controller.listener.names=CONTROLLER
listeners=PLAINTEXT://{ADDRESS},CONTROLLER://127.0.0.1:9204
offsets.topic.replication.factor=1
"""
# For cases that measure no speed, and share two cores with other processes.
SMALL_JVM = ("-Xmx768m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1")


def java(machine, name, *arguments, jvm=SMALL_JVM, **options):
    """The output goes to NAME.log."""
    command = ["java", *jvm, "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", *map(str, arguments)]
    variables = {key: os.environ[key] for key in ("PATH", "CLASSPATH")}
    return SimpleNamespace(process=launch(command, machine.directory / f"{name}.log", variables, **options))


def start_kafka(machine, properties="", jvm=SMALL_JVM):
    file = machine.directory / "kafka.properties"
    file.write_text(f"{PROPERTIES}log.dirs={machine.directory}/kafka\n{properties}")
    formatter = java(machine, "kafka", "kafka.tools.StorageTool", "format", "-t", "A" * 21 + "Q", "-c", file, jvm=jvm)
    assert formatter.process.wait(120) == 0, (machine.directory / "kafka.log").read_text()
    kafka = java(machine, "kafka", "kafka.Kafka", file, jvm=jvm)

    def listens():
        assert kafka.process.poll() is None, (machine.directory / "kafka.log").read_text()
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", PORT)) == 0

    wait_for("Kafka", listens, 120)
    return kafka
