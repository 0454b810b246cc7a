"""Compares the warnings of the soak's nodes with those that an operator would want."""

import collections
import re

from cluster import Cluster, measured

LINE = re.compile(r"^\S+ +(WARN|ERROR) (.*)$", re.MULTILINE)
# Parts of the wanted warnings: about the soak's settings, the offender's requests, and the slow store.
MALFORMED = 'cause="malformed"'
WANTED = [
    "the controller listener CONTROLLER is PLAINTEXT",
    MALFORMED,
    'cause="slow-frame"',
    "a relay object has not arrived",
    "no complete restore point was taken",
]
# The broker's own limit for the closed connections of one cause.
MAX_LINES_A_MINUTE = 10


def judge_warnings(cluster: Cluster, minutes: float) -> None:
    counts: collections.Counter[tuple[int, str]] = collections.Counter()
    unwanted = {}
    for node in cluster.nodes:
        for level, line in LINE.findall(node.log()):
            if level == "WARN" and (kind := next((kind for kind in WANTED if kind in line), None)):
                counts[node.number, kind] += 1
            else:
                unwanted[re.sub(r" \S+=.*|\d+", "", line)] = f"{level} {line}"
    for kind in sorted({kind for _, kind in counts}):
        measured(f"warnings with '{kind}': {[counts[node.number, kind] for node in cluster.nodes]}")
    assert all(counts[node.number, MALFORMED] for node in cluster.nodes), "a node has not warned of the offender"
    assert not unwanted, "\n".join(["unwanted lines:", *unwanted.values()])
    assert max(counts.values(), default=0) <= MAX_LINES_A_MINUTE * minutes, "a warning floods the log"
