"""Reads tests/suites.tsv, whose header explains the columns."""

import fnmatch
import re
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TABLE = "tests/suites.tsv"
COLUMNS = ["name", "minutes", "gate", "sets", "needs", "command", "description", "paths"]
NAME = r"[a-z][a-z0-9-]*"
CELLS = {
    "name": (NAME, "a name in lower case"),
    "minutes": (r"~?[1-9][0-9]*", "whole minutes, with ~ before an estimate"),
    "gate": (rf"landing|nightly|benchmark|reference|in:{NAME}", "landing, nightly, benchmark, reference or in:NAME"),
    "sets": (rf"-|{NAME}( +{NAME})*", "names between spaces, or -"),
    "needs": (r"[a-z0-9+ -]+", "names between spaces, or -"),
    "command": (r"[^\"-].*", "a command"),
    "description": (r"[^\"-].*", "a description"),
    "paths": (r"[^\"]+", "patterns between spaces, or -"),
}


class InputError(Exception):
    """The table, an argument or the repository is not as expected."""


@dataclass(frozen=True)
class Suite:
    name: str
    minutes: int
    is_measured: bool
    gate: str
    sets: tuple[str, ...]
    needs: tuple[str, ...]
    command: str
    description: str
    patterns: tuple[str, ...]

    def covers(self, path: str) -> bool:
        return any(matches(pattern, path) for pattern in self.patterns)

    def cases(self, runner: str) -> list[str]:
        """The arguments that the command passes to `runner`."""
        return self.command.removeprefix(runner).split() if self.command.startswith(f"{runner} ") else []


def matches(pattern: str, path: str) -> bool:
    return fnmatch.fnmatchcase(path, pattern) or fnmatch.fnmatchcase(path, f"{pattern}/*")


def expand_braces(pattern: str) -> list[str]:
    innermost = re.search(r"\{([^{}]*)\}", pattern)
    if not innermost:
        return [pattern]
    before, after = pattern[: innermost.start()], pattern[innermost.end() :]
    return [expanded for choice in innermost[1].split(",") for expanded in expand_braces(before + choice + after)]


def total_minutes(suites: Iterable[Suite]) -> str:
    """The sum, written as the table writes minutes."""
    suites = list(suites)
    return ("" if all(suite.is_measured for suite in suites) else "~") + str(sum(suite.minutes for suite in suites))


def parse_row(place: str, cells: list[str]) -> Suite:
    if len(cells) != len(COLUMNS):
        raise InputError(f"{place}: expected {len(COLUMNS)} cells between tabs, and found {len(cells)}")
    row = dict(zip(COLUMNS, cells, strict=True))
    for column, (form, expected) in CELLS.items():
        if not re.fullmatch(form, row[column]):
            raise InputError(f"{place}: the column {column} has {row[column]!r}; expected {expected}")
    words = {column: () if cell == "-" else tuple(cell.split()) for column, cell in row.items()}
    return Suite(
        name=row["name"],
        minutes=int(row["minutes"].removeprefix("~")),
        is_measured=not row["minutes"].startswith("~"),
        gate=row["gate"],
        sets=words["sets"],
        needs=words["needs"],
        command=row["command"],
        description=row["description"],
        patterns=tuple(dict.fromkeys(pattern for word in words["paths"] for pattern in expand_braces(word))),
    )


def read_table() -> list[Suite]:
    try:
        text = (ROOT / TABLE).read_text(encoding="utf-8-sig")
    except (OSError, UnicodeError) as error:
        raise InputError(f"{TABLE} cannot be read as UTF-8 text: {error}") from error
    lines = [
        (f"{TABLE}:{number}", [cell.strip() for cell in line.rstrip().split("\t")])
        for number, line in enumerate(text.splitlines(), 1)
        if line.strip() and not line.startswith("#")
    ]
    if len(lines) < 2 or lines[0][1] != COLUMNS:
        raise InputError(f"{TABLE}: expected a line with the columns {', '.join(COLUMNS)} between tabs, and then the suites")
    suites = [parse_row(place, cells) for place, cells in lines[1:]]
    taken = {name for suite in suites for name in suite.sets}
    gated = {suite.name for suite in suites if suite.gate in ("landing", "nightly")}
    for (place, _), suite in zip(lines[1:], suites, strict=True):
        if suite.name in taken:
            raise InputError(f"{place}: another suite or a set is also named {suite.name}")
        taken.add(suite.name)
        if suite.gate.startswith("in:") and suite.gate.removeprefix("in:") not in gated:
            raise InputError(f"{place}: {suite.gate} names no suite whose gate is landing or nightly")
    return suites


def select(suites: list[Suite], names: list[str]) -> list[Suite]:
    """The suites with these names or in these sets, each once."""
    chosen: list[Suite] = []
    for name in names:
        named = [suite for suite in suites if name in (suite.name, *suite.sets)]
        if not named:
            raise InputError(f"no suite is named {name!r}; tests/run lists the suites")
        chosen += named
    return list(dict.fromkeys(chosen))
