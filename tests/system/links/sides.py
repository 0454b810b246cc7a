"""The two sides of a migration: Apache Kafka and Strandline, each with TLS, SASL and an authorizer."""

import json
import shlex
import subprocess
import time

import apache_kafka
from cluster import CLIENT, Cluster
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic, OffsetSpec
from machine import STRANDLINE, sh, wait_for

LOGIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"
USERS = " ".join(f'user_{user}="{user}-password"' for user in ("admin", "app", "link"))
# The table of docs/MIGRATION.md.
LINK_ACLS = {
    "topics": "--topic * --operation Read --operation DescribeConfigs",
    "groups": "--group * --operation Describe",
    "cluster": "--cluster --operation Describe --operation DescribeConfigs",
}
APP_ACLS = "--topic * --group * --transactional-id * --operation All"
SECURITY = f"""
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
sasl.enabled.mechanisms=PLAIN
listener.name.client.plain.sasl.jaas.config={LOGIN} {USERS};
ssl.keystore.type=PEM
group.initial.rebalance.delay.ms=0
auto.create.topics.enable=false
"""
KAFKA = f"""
listeners=CLIENT://{apache_kafka.ADDRESS},INTERNAL://127.0.0.1:9104,CONTROLLER://127.0.0.1:9204
listener.security.protocol.map=CLIENT:SASL_SSL,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT
inter.broker.listener.name=INTERNAL
super.users=User:admin;User:ANONYMOUS
offsets.topic.num.partitions=3
transaction.state.log.num.partitions=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
log.initial.task.delay.ms=100
log.retention.check.interval.ms=1000
log.index.size.max.bytes=65536
"""
STRANDLINE_SECURITY = f"""
listener.security.protocol.map=CLIENT:SASL_SSL,INTERNAL:SSL,CONTROLLER:SSL
listener.name.internal.ssl.client.auth=required
strandline.http.security.protocol=SASL_SSL
listener.name.http.plain.sasl.jaas.config={LOGIN} {USERS};
super.users=User:admin;User:CN=broker
ssl.truststore.type=PEM
"""


def make_certificates(directory):
    """Writes ca.pem, and the key store broker.pem for 127.0.0.1."""
    request = f"cd {directory} && openssl req -x509 -newkey rsa:2048 -nodes -days 2 2>/dev/null"
    sh(f"{request} -keyout ca.key -out ca.pem -subj /CN=authority")
    extensions = "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
    sh(f"{request} -keyout broker.pem -out broker.crt -subj /CN=broker -CA ca.pem -CAkey ca.key {extensions}")
    sh(f"cat {directory}/broker.crt >>{directory}/broker.pem")


def java_settings(directory, user, prefix=""):
    settings = [
        "security.protocol=SASL_SSL",
        "ssl.truststore.type=PEM",
        f"ssl.truststore.location={directory}/ca.pem",
        "sasl.mechanism=PLAIN",
        f'sasl.jaas.config={LOGIN} username="{user}" password="{user}-password";',
    ]
    return "".join(f"{prefix}{setting}\n" for setting in settings)


def strandline(*arguments, status=0):
    """Runs a command, and checks its exit status unless `status` is None."""
    done = subprocess.run([STRANDLINE, *map(str, arguments)], capture_output=True, text=True, check=False, timeout=400)
    done.text = done.stdout + done.stderr
    assert status in (None, done.returncode), f"{shlex.join(map(str, arguments))} exits with {done.returncode}:\n{abridged(done.text)}"
    return done


def abridged(text):
    """Omits the rows of the mirrors that have no problem."""
    return "\n".join(line for line in text.splitlines() if not line.endswith("  -"))[-5000:]


class Side:
    """The clients of one cluster."""

    def __init__(self, name, directory, address):
        self.name, self.directory, self.address = name, directory, address
        self.admin_file = directory / "admin.properties"
        self.admin = AdminClient(self.settings("admin"))

    def settings(self, user="app"):
        security = {"security.protocol": "SASL_SSL", "ssl.ca.location": str(self.directory / "ca.pem"), "sasl.mechanism": "PLAIN"}
        return {**CLIENT, **security, "bootstrap.servers": self.address, "sasl.username": user, "sasl.password": f"{user}-password"}

    def producer(self, settings=None):
        """Idempotence is the default of Java's producer."""
        return Producer({**self.settings(), "enable.idempotence": True, **(settings or {})})

    def consumer(self, group, settings=None):
        return Consumer({**self.settings(), "group.id": group, **(settings or {})})

    def tool(self, name, arguments):
        return strandline(name, "--bootstrap-server", self.address, "--command-config", self.admin_file, *arguments.split()).stdout

    def allow(self, user, acls):
        self.tool("kafka-acls", f"--add --allow-principal User:{user} {acls}")

    def create(self, topics):
        """`topics` has the partition count and the settings of each name."""
        requests = [NewTopic(name, partitions, config=settings) for name, (partitions, settings) in topics.items()]
        for future in self.admin.create_topics(requests, request_timeout=120).values():
            future.result()

    def create_plain(self, *names):
        self.create(dict.fromkeys(names, (1, {})))

    def offsets(self, partitions, which):
        futures = self.admin.list_offsets({TopicPartition(*partition): which for partition in partitions}, request_timeout=60)
        return {(partition.topic, partition.partition): future.result().offset for partition, future in futures.items()}

    def starts(self, partitions):
        return self.offsets(partitions, OffsetSpec.earliest())

    def ends(self, partitions):
        return self.offsets(partitions, OffsetSpec.latest())

    def write(self, topic, values, partition=0):
        producer, errors = self.producer(), []
        for value in values:
            producer.produce(topic, value, partition=partition, on_delivery=lambda error, _: errors.append(error))
        assert producer.flush(60) == 0 and not any(errors), errors

    def read(self, topic, partition=0):
        return self.read_all([(topic, partition)])[topic, partition]

    def read_all(self, partitions):
        """The committed values of each partition, by their offsets."""
        consumer = self.consumer("unused", {"enable.auto.commit": False, "enable.partition.eof": True, "auto.offset.reset": "earliest"})
        consumer.assign([TopicPartition(*partition, OFFSET_BEGINNING) for partition in partitions])
        records, unfinished = {partition: {} for partition in partitions}, set(partitions)
        while unfinished:
            message = consumer.poll(60)
            assert message is not None, f"{unfinished} do not end on {self.name}"
            if message.error() is None:
                records[message.topic(), message.partition()][message.offset()] = message.value()
            else:
                assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
                unfinished.discard((message.topic(), message.partition()))
        consumer.close()
        return records

    def commit(self, group, offsets):
        consumer = self.consumer(group, {"enable.auto.commit": False})
        partitions = [TopicPartition(*partition, offset) for partition, offset in offsets.items()]
        committed = consumer.commit(offsets=partitions, asynchronous=False)
        consumer.close()
        assert not any(partition.error for partition in committed), committed

    def committed(self, group, partitions):
        consumer = self.consumer(group, {"enable.auto.commit": False})
        committed = consumer.committed([TopicPartition(*partition) for partition in partitions], 60)
        consumer.close()
        return {(partition.topic, partition.partition): partition.offset for partition in committed}


class Migration:
    """Both clusters, and the commands for the link `old` between them. `app` may do everything on both sides."""

    def __init__(self, machine, size=1, properties="", link_acls=LINK_ACLS):
        self.machine, directory = machine, machine.directory
        make_certificates(directory)
        (directory / "admin.properties").write_text(java_settings(directory, "admin"))
        shared = f"{SECURITY}ssl.keystore.location={directory}/broker.pem\n"
        prefix = "strandline.link.old."
        link = f"{prefix}bootstrap.servers={apache_kafka.ADDRESS}\n{java_settings(directory, 'link', prefix)}"
        cluster = Cluster(machine, size, f"{shared}{STRANDLINE_SECURITY}ssl.truststore.location={directory}/ca.pem\n{link}{properties}")
        for node in cluster.nodes:
            node.launch()
        self.kafka_process = apache_kafka.start_kafka(machine, shared + KAFKA).process
        self.kafka = Side("Kafka", directory, apache_kafka.ADDRESS)
        self.target = Side("Strandline", directory, cluster.client["bootstrap.servers"])
        wait_for("Strandline", lambda: time.sleep(0.5) or self.link("status", status=None, name=()).returncode == 0)
        wait_for("its brokers", lambda: len(self.target.admin.list_topics(timeout=60).brokers) == size)
        self.kafka.admin.list_topics(timeout=60)
        for acls in link_acls.values():
            self.kafka.allow("link", acls)
        self.kafka.allow("app", APP_ACLS)

    def link(self, action, *arguments, status=0, name=("old",)):
        at = ("--http", "https://127.0.0.1:9641", "--command-config", self.target.admin_file)
        return strandline("link", action, *name, *arguments, *at, status=status)

    def create(self, topics, *arguments):
        self.link("create", "--topics", topics, *arguments)
        self.link("acls", "--execute")

    def status(self):
        [status] = json.loads(self.link("status", "--json", status=None).stdout)
        return status

    def mirrors(self):
        return {mirror["topic"]: mirror for mirror in self.status()["mirrors"]}

    def groups(self):
        """The states, without the explanation that may follow a colon."""
        return {group["group"]: group["state"].split(":")[0] for group in self.status()["groups"]}

    def objections(self):
        return {objection["name"] for objection in self.status()["objections"]}

    def wait_for(self, what, condition, seconds=60):
        """A timeout shows the link's status."""
        try:
            return wait_for(what, lambda: condition() or time.sleep(1), seconds)
        except TimeoutError as error:
            raise TimeoutError(f"{error}\n{abridged(self.link('status', status=None).text)}") from None

    def wait_for_copy(self, topics, lag=0, seconds=60):
        """Fails as soon as a mirror fails."""

        def is_copied():
            mirrors = self.mirrors()
            failed = [mirror for mirror in mirrors.values() if mirror["state"] == "failed"]
            assert not failed, f"{len(failed)} mirror(s) have failed: {failed[:3]}"
            return all(topic in mirrors and mirrors[topic]["lag"] is not None and mirrors[topic]["lag"] <= lag for topic in topics)

        return self.wait_for("the copy", is_copied, seconds)

    def expect_objection(self, name, *arguments):
        """The dry run and the promotion both exit with 1 and name the objection, and no mirror is promoted."""
        before = {topic for topic, mirror in self.mirrors().items() if mirror["state"].startswith("promot")}
        for options in (["--dry-run"], []):
            text = self.link("promote", *arguments, *options, status=1).text
            assert name in text, f"promote {options} does not name {name}:\n{abridged(text)}"
        assert before == {topic for topic, mirror in self.mirrors().items() if mirror["state"].startswith("promot")}
