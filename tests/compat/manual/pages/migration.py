"""Runs docs/MIGRATION.md."""

import re

from manual.clusters import one_broker
from manual.page import Page

BOOTSTRAP = "--bootstrap-server localhost:9092"


def mirrored_brokers(terminal):
    """Two brokers with equal records, as after mirroring. Only the source, on port 9095, has the consumer group."""
    one_broker(terminal)
    terminal.shell(f"kafka-topics.sh {BOOTSTRAP} --create --topic orders --partitions 1")
    terminal.shell(f"seq 1 100 | kafka-console-producer.sh {BOOTSTRAP} --topic orders")
    terminal.stop("strandline dev")
    terminal.shell("cp -a .strandline source")
    terminal.start("strandline dev")
    terminal.start("strandline dev --data source --listen 127.0.0.1:9095 --http 127.0.0.1:9645")
    terminal.wait_for_servers()
    consume = "kafka-console-consumer.sh --bootstrap-server localhost:9095 --topic orders --group billing"
    terminal.shell(f"{consume} --from-beginning --max-messages 50")


page = Page("docs/MIGRATION.md", mirrored_brokers, is_task_page=True)
page.elsewhere(r"strandline link ", "tests/compat/link.sh", "printed()")
page.elsewhere(r"connect-mirror-maker", "tests/compat/run", "suite_migration")


@page.check(r"strandline migrate groups.*--execute")
def the_offset_is_copied(terminal, output):
    return re.search(r"orders +0 +50 ", terminal.shell(f"kafka-consumer-groups.sh {BOOTSTRAP} --describe --group billing"))
