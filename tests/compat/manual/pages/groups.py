"""Runs docs/GROUPS.md."""

from manual.clusters import cluster_in_use
from manual.page import Page

page = Page("docs/GROUPS.md", cluster_in_use)
page.expect(r"kafka-console-share-consumer.sh", exact=r"total of \d+")
page.expect(r"kafka-share-groups.sh --describe", within=30)


@page.check(r"kafka-share-groups.sh --describe")
def two_of_the_hundred_records_are_done(terminal, output):
    return sum(int(line.split()[-1]) for line in output.splitlines() if line.startswith("workers ")) == 98
