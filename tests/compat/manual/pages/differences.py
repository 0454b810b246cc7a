"""Runs docs/DIFFERENCES.md."""

from manual.page import Page

page = Page("docs/DIFFERENCES.md")
