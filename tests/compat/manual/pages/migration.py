"""Runs docs/MIGRATION.md, with a second Strandline broker as the source. tests/compat/link.sh runs the page against Apache Kafka."""

import re

from manual import ROOT, Failure
from manual.page import Page

PATH = "docs/MIGRATION.md"
# The plain listeners are for the test's own clients. The link authenticates, and has only the ACLs that the page lists.
SOURCE = "localhost:9095"
SECURED_SOURCE = "localhost:9096"
TARGET = "localhost:9092"
COMMON = """process.roles=broker,controller
node.id=1
controller.listener.names=CONTROLLER
inter.broker.listener.name=PLAINTEXT
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS;User:admin
offsets.topic.replication.factor=1
offsets.topic.num.partitions=1
group.initial.rebalance.delay.ms=0
"""
TOPICS = {"orders": 1000, "payments": 100, "_schemas": 3}
ROWS = r"^(orders|payments|_schemas) [a-z ]*\d+ \d+( 0)?"
LATE_PRODUCER = f"while echo late; do sleep 0.2; done | kafka-console-producer.sh --bootstrap-server {SOURCE} --topic orders-eu"
DEBUG_CONSUMER = f"kafka-console-consumer.sh --bootstrap-server {SOURCE} --topic payments --group debug --from-beginning"
WAVE = "Move one application"
REST = "Move the rest"


def start_source(terminal):
    (terminal.directory / "source.properties").write_text(
        f"""{COMMON}log.dirs={terminal.directory}/source
listeners=PLAINTEXT://{SOURCE},SASL_SSL://{SECURED_SOURCE},CONTROLLER://localhost:9195
controller.quorum.voters=1@localhost:9195
strandline.http.listener=localhost:9645
strandline.authority.secret={"5" * 32}
sasl.enabled.mechanisms=SCRAM-SHA-512
"""
    )
    terminal.start("strandline server source.properties")
    terminal.wait_for_servers()
    terminal.shell("strandline authority source.properties >kafka-ca.pem; echo link-secret >link-password")
    at = f"--bootstrap-server {SOURCE}"
    terminal.shell(f"kafka-configs.sh {at} --alter --user link --add-config 'SCRAM-SHA-512=[password=link-secret]'")
    for grant in (
        "User:link --topic '*' --operation Read --operation DescribeConfigs",
        "User:link --group '*' --operation Describe",
        "User:link --cluster --operation Describe --operation DescribeConfigs",
        "User:app --topic orders --operation Write",
    ):
        terminal.shell(f"kafka-acls.sh {at} --add --allow-principal {grant}")
    terminal.shell(f"kafka-topics.sh {at} --create --topic orders --partitions 2")
    terminal.shell(f"kafka-topics.sh {at} --create --topic payments --partitions 1")
    terminal.shell(f"kafka-topics.sh {at} --create --topic _schemas --partitions 1 --config cleanup.policy=compact")
    for topic, count in TOPICS.items():
        terminal.shell(f"seq {count} | sed 's/.*/key&\\t&/' | kafka-console-producer.sh {at} --topic {topic} --property parse.key=true")
    terminal.notes["consumed"] = []
    consume(terminal, SOURCE, 400)


def two_brokers(terminal):
    """The target has the link's settings as the page prints them."""
    start_source(terminal)
    link = "\n".join(re.findall(r"^ +(strandline\.link\..*)", (ROOT / PATH).read_text(), re.M))
    link = link.replace("kafka-1:9093,kafka-2:9093", SECURED_SOURCE).replace("/etc/strandline", str(terminal.directory))
    (terminal.directory / "target.properties").write_text(
        f"""{COMMON}log.dirs={terminal.directory}/target
listeners=PLAINTEXT://{TARGET},CONTROLLER://localhost:9192
controller.quorum.voters=1@localhost:9192
strandline.http.listener=localhost:9644
{link}
"""
    )
    terminal.start("strandline server target.properties")
    terminal.wait_for_servers()
    terminal.shell(f"strandline connection add example --bootstrap-server {TARGET} --http localhost:9644")
    terminal.shell("strandline connection use example")


def consume(terminal, address, count):
    """The group `billing` reads on."""
    consumer = f"kafka-console-consumer.sh --bootstrap-server {address} --topic orders --group billing --from-beginning"
    terminal.notes["consumed"] += terminal.shell(f"{consumer} --max-messages {count} --timeout-ms 30000").split()


def records(terminal, address, topic):
    """As librdkafka reads them, with their offsets and timestamps."""
    return sorted(terminal.shell(f"timeout 60 kcat -b {address} -C -t {topic} -e -q -f '%p %o %T %k %s\\n'").splitlines())


def produce(terminal, address, topic, value):
    return terminal.attempt(f"echo {value} | kafka-console-producer.sh --bootstrap-server {address} --topic {topic}")


page = Page(PATH, two_brokers, is_task_page=True)
page.elsewhere(r"connect-mirror-maker", "tests/compat/run", "suite_migration")
page.mention(r"strandline link resume")
page.expect(r"strandline link create", exact=ROWS)
page.expect(r"strandline link acls", exact=r"Copied \d+", is_unordered=True)
page.expect(r"strandline link status", under="Read the status", within=60, exact=ROWS)
page.expect(r"strandline link verify", exact=r"\d+")
page.expect(r"strandline link alter", exact=r"\d+ topic")
page.expect(r"strandline link promote.*--dry-run", status=1, within=30)
page.expect(r"strandline link promote.*--accept", exact=ROWS)
page.expect(r"strandline link promote", under=REST, exact=ROWS)
page.expect(r"strandline link status", under=REST, status=1, within=60, varies=r"orders-\d")
page.expect(r"strandline link promote", under="Problems", status=1)
page.expect(r"strandline link failover", within=30, exact=r"least \d+")
page.expect(r"strandline link repair")
page.expect(r"strandline migrate (positions|groups) --", replace={"strandline-1:9092": TARGET, "kafka-1:9093": SECURED_SOURCE})


@page.check(r"strandline link create.*--dry-run")
def nothing_is_created(terminal, output):
    return "orders" not in terminal.shell("kafka-topics.sh --list")


@page.check(r"strandline link acls")
def the_acls_are_copied(terminal, output):
    return "User:app" in terminal.shell("kafka-acls.sh --list --topic orders")


@page.check(r"strandline link alter")
def an_excluded_topic_is_not_missed(terminal, output):
    terminal.shell(f"kafka-topics.sh --bootstrap-server {SOURCE} --create --topic orders-test --partitions 1")
    return "orders-test" not in terminal.attempt("strandline link status old").stdout


@page.check(r"strandline link status", under="Read the status")
def the_group_may_move(terminal, output):
    return "group billing: exact" in output


@page.check(r"strandline link verify")
def the_records_have_the_same_offsets(terminal, output):
    terminal.shell("strandline link verify old --sample 1")
    copies = {topic: records(terminal, TARGET, topic) for topic in TOPICS}
    return all(len(copies[topic]) == count and copies[topic] == records(terminal, SOURCE, topic) for topic, count in TOPICS.items())


@page.before(r"strandline link promote.*--dry-run")
def another_group_reads_the_topic(terminal):
    terminal.start(DEBUG_CONSUMER)
    terminal.wait_until("strandline link status old | grep 'group debug: followed'")


@page.check(r"strandline link promote.*--dry-run")
def nothing_is_promoted(terminal, output):
    return "read-only mirror" in produce(terminal, TARGET, "payments", "early").stderr


@page.check(r"strandline link promote.*--accept")
def only_the_named_topic_is_writable(terminal, output):
    produce(terminal, TARGET, "payments", "moved")
    continues = any(re.fullmatch(r"0 100 \d+ +moved", record) for record in records(terminal, TARGET, "payments"))
    terminal.wait_until("strandline link status old | grep 'group billing: moved'")
    return continues and "read-only mirror" in produce(terminal, TARGET, "orders", "early").stderr


@page.before(r"kafka-consumer-groups.sh --describe")
def start_the_application(terminal):
    terminal.kill(DEBUG_CONSUMER)
    consume(terminal, TARGET, 300)


@page.check(r"kafka-consumer-groups.sh --describe")
def the_group_has_continued(terminal, output):
    return sum(map(int, re.findall(r"^billing +orders +\d+ +(\d+)", output, re.M))) == len(set(terminal.notes["consumed"])) == 700


@page.check(r"strandline link promote", under=REST)
def the_settings_stay(terminal, output):
    return "cleanup.policy=compact" in terminal.shell("kafka-topics.sh --describe --topic _schemas")


@page.before(r"strandline link status", under=REST)
def forget_a_producer(terminal):
    terminal.notes["orders"] = records(terminal, SOURCE, "orders")
    produce(terminal, SOURCE, "orders", "1001")


@page.check(r"strandline link delete")
def the_records_stay(terminal, output):
    return records(terminal, TARGET, "orders") == terminal.notes["orders"]


@page.before(r"strandline link promote", under="Problems")
def link_a_topic_with_a_running_producer(terminal):
    terminal.shell(f"kafka-topics.sh --bootstrap-server {SOURCE} --create --topic orders-eu --partitions 1")
    terminal.start(LATE_PRODUCER)
    terminal.shell("strandline link create old --topics orders-eu --config retention.ms=365d")
    terminal.wait_until("strandline link status old | grep -E '^orders-eu +active +1 +[1-9]'")


def leave_records_behind(terminal):
    terminal.shell("strandline link pause old")
    terminal.shell(f"seq 20 | kafka-console-producer.sh --bootstrap-server {SOURCE} --topic orders-eu")


@page.before(r"strandline link repair")
def delete_records_that_the_archive_lacks(terminal):
    terminal.kill(LATE_PRODUCER)
    terminal.wait_until("strandline link verify old | grep '; 0 offset'")
    leave_records_behind(terminal)
    (terminal.directory / "all.json").write_text('{"partitions":[{"topic":"orders-eu","partition":0,"offset":-1}],"version":1}')
    terminal.shell(f"kafka-delete-records.sh --bootstrap-server {SOURCE} --offset-json-file all.json")
    terminal.shell("strandline link resume old")
    terminal.wait_until("(strandline link status old || true) | grep -F '[failed:orders-eu]'")


@page.before(r"strandline link failover")
def repair_and_fall_behind_again(terminal):
    terminal.shell("strandline link repair old --execute")
    produce(terminal, SOURCE, "orders-eu", "repaired")
    terminal.wait_until(f"timeout 60 kcat -b {TARGET} -C -t orders-eu -e -q | grep -x repaired")
    if "has deleted 20 offset(s)" not in terminal.attempt("strandline link status old").stdout:
        raise Failure("the status does not count the skipped offsets")
    leave_records_behind(terminal)


@page.check(r"strandline link failover")
def the_mirror_is_still_read_only(terminal, output):
    return "at least 0" not in output and "read-only mirror" in produce(terminal, TARGET, "orders-eu", "early").stderr


@page.before(r"strandline migrate positions")
def write_the_client_file_for_the_source(terminal):
    terminal.shell(f"kafka-configs.sh --bootstrap-server {SOURCE} --alter --user admin --add-config 'SCRAM-SHA-512=[password=secret]'")
    (terminal.directory / "kafka.properties").write_text(
        """security.protocol=SASL_SSL
ssl.truststore.location=kafka-ca.pem
sasl.mechanism=SCRAM-SHA-512
sasl.jaas.config=ScramLoginModule required username="admin" password="secret";
"""
    )


@page.check(r"strandline migrate positions")
def mirror_maker_starts_after_the_last_record_of_the_source(terminal, output):
    return bool(re.search(r"^payments +0 +100 +verified", output, re.M))


@page.check(r"strandline migrate groups --")
def the_group_has_read_each_record_once(terminal, output):
    """The group has read on the source, then on the target, and now reads the rest on the source, with the forgotten producer's record."""
    consume(terminal, SOURCE, 301)
    return sorted(map(int, terminal.notes["consumed"])) == list(range(1, 1002))
