#!/usr/bin/env python3
"""Copies the manual, and every file that it links to, so that its relative links work outside a checkout.

Usage: config/linux/manual.py flat|tree DIRECTORY

`tree` keeps the paths of the checkout. `flat` is for the .deb, whose unit names pages directly in /usr/share/doc/strandline:
the README and the contents of docs/ go into DIRECTORY, all other files go below source/, and the links are rewritten.
"""

import os
import re
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
DOCS = Path("docs")
README = Path("README.md")
# Code matches first, so that nothing in it passes for a link. The group `path` ends before an anchor or a title.
LINK = re.compile(r"""^ *```.*?^ *```|`[^`\n]*`|(?:\]\(|\b(?:src|srcset|href)="|^\[[^]\n]+\]: +)(?P<path>[^\s)"#]+)""", re.M | re.S)

Layout = Callable[[Path], Path]


def flat(path: Path) -> Path:
    if path.is_relative_to(DOCS):
        return path.relative_to(DOCS)
    return path if path == README else "source" / path


def tree(path: Path) -> Path:
    return path


LAYOUTS: dict[str, Layout] = {"flat": flat, "tree": tree}


def files_in(directory: Path) -> list[Path]:
    """Only tracked files, because users keep Terraform's state and client passwords in a checkout. Without Git, only pages."""
    if not (ROOT / ".git").exists():
        return [page.relative_to(ROOT) for page in (ROOT / directory).rglob("*.md")]
    listed = subprocess.run(["git", "ls-files", "-z", "--", directory], cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True)
    return [Path(name) for name in listed.stdout.split("\0") if (ROOT / name).is_file()]


def relinked(page: Path, layout: Layout) -> tuple[str, list[Path]]:
    """The text of a page at its new place, and the targets of its links."""
    targets = []

    def replace(match: re.Match[str]) -> str:
        link = match["path"]
        if link is None or ":" in link:
            return match[0]
        target = Path(os.path.normpath(page.parent / link))
        if target.is_absolute() or ".." in target.parts or not (ROOT / target).exists():
            sys.exit(f"manual: {page} links to {link}, which is not in the checkout")
        targets.append(target)
        return match[0].removesuffix(link) + os.path.relpath(layout(target), layout(page).parent)

    return LINK.sub(replace, (ROOT / page).read_text(encoding="utf-8")), targets


def copy(layout: Layout, directory: Path) -> None:
    pending = [README, DOCS]
    sources: dict[Path, Path] = {}
    while pending:
        path = pending.pop()
        destination = directory / layout(path)
        if destination in sources:
            if sources[destination] != path:
                sys.exit(f"manual: {path} and {sources[destination]} would have the same name")
            continue
        sources[destination] = path
        if (ROOT / path).is_dir():
            destination.mkdir(parents=True, exist_ok=True)
            pending += files_in(path)
            continue
        destination.parent.mkdir(parents=True, exist_ok=True)
        if path.suffix == ".md":
            text, targets = relinked(path, layout)
            destination.write_text(text, encoding="utf-8")
            pending += targets
        else:
            destination.write_bytes((ROOT / path).read_bytes())
        destination.chmod(0o755 if os.access(ROOT / path, os.X_OK) else 0o644)


if __name__ == "__main__":
    if len(sys.argv) != 3 or sys.argv[1] not in LAYOUTS:
        sys.exit(__doc__)
    copy(LAYOUTS[sys.argv[1]], Path(sys.argv[2]))
