"""Describes the crates in the binary for this machine: as a CycloneDX SBOM, or with their licence texts.

Usage: dependencies.py sbom|licenses
"""

import json
import re
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
LICENSE_FILE = re.compile(r"(UN)?LICEN[CS]E|COPYING|COPYRIGHT|NOTICE", re.IGNORECASE)


@dataclass(frozen=True, order=True)
class Crate:
    name: str
    version: str
    license: str
    directory: Path

    @property
    def purl(self) -> str:
        return f"pkg:cargo/{self.name}@{self.version.replace('+', '%2B')}"

    def license_texts(self) -> list[str]:
        """Includes those of bundled C libraries, which are one folder further down."""
        files = sorted([*self.directory.glob("*"), *self.directory.glob("*/*")])
        named = [file for file in files if file.is_file() and LICENSE_FILE.match(file.name) and file.suffix != ".rs"]
        return [file.read_text(errors="replace").strip() for file in named]


def cargo(*arguments: str) -> str:
    return subprocess.run(["cargo", *arguments, "--locked"], cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout


def linked_crates() -> tuple[str, list[Crate]]:
    """The program's version, and the other projects' crates that it links."""
    tree = cargo("tree", "--package", "strandline-cli", "--edges", "normal,no-proc-macro", "--prefix", "none")
    linked = set(re.findall(r"^(\S+) v(\S+)", tree, re.MULTILINE))
    packages = json.loads(cargo("metadata", "--format-version", "1", "--filter-platform", "host-tuple"))["packages"]
    crates = [
        # Old manifests write "MIT/Apache-2.0".
        Crate(p["name"], p["version"], re.sub(r" */ *", " OR ", p["license"] or ""), Path(p["manifest_path"]).parent)
        for p in packages
        if p["source"] and (p["name"], p["version"]) in linked
    ]
    if unknown := [crate.name for crate in crates if not crate.license]:
        sys.exit(f"dependencies: no licence is declared for {', '.join(unknown)}")
    return dict(linked)["strandline-cli"], sorted(crates)


def sbom(version: str, crates: list[Crate]) -> str:
    program = {"type": "application", "name": "strandline", "version": version, "licenses": [{"expression": "Apache-2.0"}]}
    components = [
        {"type": "library", "name": c.name, "version": c.version, "purl": c.purl, "licenses": [{"expression": c.license}]} for c in crates
    ]
    document = {"bomFormat": "CycloneDX", "specVersion": "1.6", "version": 1, "metadata": {"component": program}, "components": components}
    return json.dumps(document, indent=2)


def licenses(version: str, crates: list[Crate]) -> str:
    users: dict[str, list[str]] = {}
    for crate in crates:
        for text in crate.license_texts():
            users.setdefault(text, []).append(crate.name)
    lines = [f"Strandline {version} contains these crates. Each licence text follows once, with the crates that ship it.", ""]
    lines += [f"{crate.name} {crate.version}: {crate.license}" for crate in crates]
    for text, names in users.items():
        lines += ["", "=" * 80, ", ".join(dict.fromkeys(names)), "=" * 80, "", text]
    return "\n".join(lines)


if __name__ == "__main__":
    if sys.argv[1:] not in (["sbom"], ["licenses"]):
        sys.exit(__doc__)
    print((sbom if sys.argv[1] == "sbom" else licenses)(*linked_crates()))
