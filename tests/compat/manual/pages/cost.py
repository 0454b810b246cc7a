"""Runs docs/COST.md."""

from manual.clusters import cluster_in_use
from manual.page import Page

page = Page("docs/COST.md", cluster_in_use)
