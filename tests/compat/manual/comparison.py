"""Compares the output on a page with that of a run.

Words must be equal. Numbers with their units, times, ids, temporary paths, blank lines and column widths may vary, and so may the
plural of the word after a number. A count of 0 before a word must stay 0, as in "0 offline". A line with only `…` stands for any
number of lines.
"""

import dataclasses
import difflib
import re

OMISSION = "…"
NUMBER = r"(?:(?<![\w.-])-)?<?\d+(?:\.\d+)*"
DURATION = r"(?:ns|µs|us|ms|s|min|m|h|d|seconds?|minutes?|hours?|days?)\b"
SIZE = r"(?:[kKMGTP]i?B|B|bytes?)\b"
VARIABLE_PARTS = [
    (r"/tmp/[^\s,;:)\"']+", "<path>"),
    (r"\d{4}-\d\d-\d\d(?:[T ]\d\d:\d\d(?::\d\d(?:[.,]\d+)?)?(?:Z| UTC|[+-]\d\d:?\d\d)?)?|\b\d{8}T\d{6}Z?|\b\d\d:\d\d:\d\d\b", "<time>"),
    (r"\b[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}\b", "<id>"),
    # Kafka's ids are 16 bytes in base64, whose last character has four zero bits.
    (r"(?<![A-Za-z0-9])(?=(?:[a-z0-9_-]*[A-Z]){2})[\w-]{21}[AQgw](?!\w)", "<id>"),
    # A hexadecimal id may happen to have only digits, so it counts as a number.
    (r"\b[0-9a-f]{8,}\b(?!\.\d)", "1"),
    (rf"(?<![A-Za-z\d]){NUMBER} ?{DURATION}(?: \d+ ?{DURATION})*", "<duration>"),
    (rf"(?<![A-Za-z\d]){NUMBER} ?{SIZE}", "<size>"),
    (r"(?<![^ (])0(?= [a-z])", "<zero>"),
    (rf"(?<![A-Za-z\d]){NUMBER}", "<number>"),
    (r"(<number> [a-z]+?)s\b", r"\1"),
    (r"([-=─])\1{3,}", "<rule>"),
]


@dataclasses.dataclass(frozen=True)
class Comparison:
    # The matches of this pattern must be equal, numbers included. It sees each line with single spaces between the columns.
    exact: str | None = None
    # The matches of this pattern may differ.
    varies: str | None = None
    is_unordered: bool = False

    def key(self, line):
        """Two lines agree if their keys are equal."""
        line = " ".join(line.split())
        if line == OMISSION:
            return OMISSION
        exact = [found[0] for found in re.finditer(self.exact, line)] if self.exact else []
        if self.varies:
            line = re.sub(self.varies, "<varies>", line)
        for pattern, name in VARIABLE_PARTS:
            line = re.sub(pattern, name, line)
        return "\0".join([line, *exact])

    def keys(self, lines):
        return [self.key(line) for line in lines if line.strip()]

    def agrees(self, printed, real):
        wanted, found = self.keys(printed), self.keys(real)
        if all(key == OMISSION for key in wanted) or (self.exact and not any("\0" in key for key in wanted)):
            return False  # Such a block would show nothing, or not the numbers that matter.
        if self.is_unordered:
            lines = [key for key in wanted if key != OMISSION]
            is_complete = OMISSION in wanted or len(lines) == len(found)
            return is_complete and all(lines.count(key) <= found.count(key) for key in lines)
        # The numbers of real lines that the printed lines so far can stand for.
        ends = {0}
        for key in wanted:
            matched = {end + 1 for end in ends if found[end : end + 1] == [key]}
            ends = set(range(min(ends), len(found) + 1)) if key == OMISSION else matched
            if not ends:
                return False
        return len(found) in ends

    def updated(self, printed, real):
        """The real output, with the omissions of the printed one where they still fit."""
        if OMISSION not in self.keys(printed):
            return real
        matcher = difflib.SequenceMatcher(None, [*map(self.key, printed)], [*map(self.key, real)], autojunk=False)
        lines = []
        for _, start, end, real_start, real_end in matcher.get_opcodes():
            old, new = printed[start:end], real[real_start:real_end]
            if OMISSION not in self.keys(old):
                lines += new
                continue
            kept = {close for line in old if line.strip() for close in difflib.get_close_matches(line, new, 1)}
            for line in new or [None]:
                if line in kept:
                    lines.append(line)
                elif lines[-1:] != [OMISSION]:
                    lines.append(OMISSION)
        return lines if self.agrees(lines, real) else real

    def report(self, printed, real, indent=0):
        """A diff without the lines that agree, and the real output ready for pasting."""
        new = self.updated(printed, real)
        matcher = difflib.SequenceMatcher(None, [*map(self.key, printed)], [*map(self.key, new)], autojunk=False)
        lines = ["the output differs (- page, + run):"]
        for kind, start, end, new_start, new_end in matcher.get_opcodes():
            if kind != "equal":
                lines += [f"- {line}" for line in printed[start:end]] + [f"+ {line}" for line in new[new_start:new_end]]
        if self.exact and not any("\0" in key for key in self.keys(printed)):
            lines.append(f"no line of the page matches {self.exact}")
        return "\n".join(lines + [" " * indent + line for line in ["```text", *real, "```"]])
