"""Runs docs/QUICKSTART.md."""

import re

from processes import KEY

from manual.engines import DARK_MODE, install_engines
from manual.page import Page
from manual.terminal import Terminal

# The page has MinIO's default credentials.
CREDENTIALS = {
    "KEY_ID=minioadmin": f"KEY_ID={KEY[0]}",
    "ACCESS_KEY=minioadmin": f"ACCESS_KEY={KEY[1]}",
    "KEY_ID 'minioadmin', SECRET 'minioadmin'": f"KEY_ID '{KEY[0]}', SECRET '{KEY[1]}'",
}

page = Page("docs/QUICKSTART.md", install_engines, is_task_page=True)
page.expect(r"kafka-console-producer", typed="first\nsecond\n")
page.expect(r"kafka-console-consumer", interrupt_at=r"(?s)first.*second|second.*first", is_unordered=True)
page.expect(r"strandline tier status$", within=60)
page.expect(r"export AWS_ENDPOINT_URL=|duckdb ", replace=CREDENTIALS | DARK_MODE, within=150)


@page.check(r"kafka-console-consumer")
def both_records_are_read(terminal, output):
    return {"first", "second"} <= set(output.split())


@page.check(r"strandline dev --topic orders:6 -- ")
def the_topic_has_six_partitions(terminal, output):
    return "PartitionCount: 6" in output


@page.before(r"export AWS_ENDPOINT_URL=")
def minio_replaces_the_first_broker(terminal: Terminal) -> None:
    terminal.stop_servers()
    terminal.start_minio()


@page.check(r"duckdb ")
def every_uploaded_record_has_a_row(terminal: Terminal, output: str) -> bool:
    last_offsets = terminal.shell("kafka-get-offsets.sh --bootstrap-server localhost:9092 --topic $TOPIC --time latest-tiered").split()
    uploaded = [int(line.split(":")[2]) + 1 for line in last_offsets]
    return [int(rows) for rows in re.findall(r"^\| \d +\| (\d+)", output, re.M)] == uploaded
