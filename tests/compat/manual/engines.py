"""Gives a reader's shell the query engines that the manual uses."""

import pathlib
import subprocess
import sys
import zlib

from manual import ROOT
from manual.terminal import Terminal

# An extension loads only into its own version of DuckDB. The packages stand in for DuckDB's download at the first use.
DUCKDB = "2.0.0"
EXTENSIONS = ("avro", "httpfs", "iceberg")
PACKAGES = [f"duckdb-cli=={DUCKDB}", *(f"duckdb-extension-{name}=={DUCKDB}" for name in EXTENSIONS), "pyiceberg[pyarrow]==0.12.0"]
# For `replace`. DuckDB would ask the terminal for its colours, and the test's terminal does not respond.
DARK_MODE = {"duckdb -": "duckdb -dark-mode -"}


def environment() -> pathlib.Path:
    """The virtual environment in the cache, which is installed at the first call."""
    cache = subprocess.check_output(["bash", "-c", 'source tests/harness/cache.sh && printf %s "$CACHE"'], cwd=ROOT, text=True)
    directory = pathlib.Path(cache) / f"python-manual-{zlib.crc32(repr((sys.version, PACKAGES)).encode()):08x}"
    if not (directory / "complete").exists():
        subprocess.run([sys.executable, "-m", "venv", "--clear", directory], check=True)
        subprocess.run([directory / "bin/pip", "install", "-q", *PACKAGES], check=True)
        (directory / "complete").touch()
    return directory


def install_engines(terminal: Terminal) -> None:
    """Puts `duckdb` and a `python3` with PyIceberg on the PATH."""
    directory = environment()
    terminal.environment["PATH"] = f"{directory}/bin:{terminal.environment['PATH']}"
    for extension in directory.glob("lib/*/site-packages/duckdb_extension_*/**/*.duckdb_extension"):
        terminal.shell(f"duckdb -c \"INSTALL '{extension}'\"")
