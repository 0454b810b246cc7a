"""Runs docs/UPGRADING.md."""

from manual.clusters import cluster_in_use
from manual.page import Page

page = Page("docs/UPGRADING.md", cluster_in_use)
