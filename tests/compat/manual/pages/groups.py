"""Runs docs/GROUPS.md."""

from manual.clusters import cluster_in_use
from manual.page import Page

page = Page("docs/GROUPS.md", cluster_in_use)
