"""Runs docs/QUICKSTART.md."""

from manual.page import Page

page = Page("docs/QUICKSTART.md", is_task_page=True)
page.expect(r"kafka-console-producer", typed="first\nsecond\n")
page.expect(r"kafka-console-consumer", interrupt_at=r"(?s)first.*second|second.*first", is_unordered=True)
page.expect(r"strandline tier status$", within=60)
page.elsewhere(r"export AWS_ENDPOINT_URL=|strandline dev --remote s3://", "tests/deploy/install", "dev --remote s3://")


@page.check(r"kafka-console-consumer")
def both_records_are_read(terminal, output):
    return {"first", "second"} <= set(output.split())


@page.check(r"strandline dev --topic orders:6 -- ")
def the_topic_has_six_partitions(terminal, output):
    return "PartitionCount: 6" in output
