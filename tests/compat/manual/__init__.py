"""The test of the manual. `runner` has the entry point, and `pages` has one module for each page."""

import pathlib
import sys

ROOT = pathlib.Path(__file__).resolve().parents[3]
sys.path.append(str(ROOT / "tests/harness"))


class Failure(Exception):
    """A page and the product disagree, or the page cannot be run."""
