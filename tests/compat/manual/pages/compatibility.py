"""Runs docs/COMPATIBILITY.md."""

from manual.clusters import one_broker
from manual.page import Page

page = Page("docs/COMPATIBILITY.md", one_broker)
page.expect(r"kafka-broker-api-versions", exact=r"\d+ to \d+")
