"""Runs docs/RESOURCE-LIMITS.md."""

from manual.clusters import one_broker
from manual.page import Page

page = Page("docs/RESOURCE-LIMITS.md", one_broker)
