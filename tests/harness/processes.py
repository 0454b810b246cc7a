"""Starts the processes of the Python suites, finds their panics, and waits for conditions."""

import atexit
import os
import subprocess
import time
from typing import BinaryIO

KEY = ("strandline", "strandline-secret")
# The logs by device and inode. An open file stays readable when a case removes or renames its directory.
watched_logs: dict[tuple[int, int], BinaryIO] = {}


def watch_log(path: str | os.PathLike[str]) -> None:
    """A panic in this log fails the script at its exit."""
    status = os.stat(path)
    if (status.st_dev, status.st_ino) not in watched_logs:
        watched_logs[status.st_dev, status.st_ino] = open(path, "rb")  # noqa: SIM115


@atexit.register
def exit_after_panic() -> None:
    """Cases kill and restart their nodes, so a panic may leave no trace but in a log."""
    for log in list(watched_logs.values()):
        log.seek(0)
        for line in log:
            if b"panicked at" in line:
                print(f"FAILED  {log.name}: {(line + log.readline()).decode(errors='replace')}", flush=True)
                os._exit(1)


def wait_for(what, condition, seconds=60):
    """Returns the seconds that it took."""
    began = time.monotonic()
    while not condition():
        if time.monotonic() - began > seconds:
            raise TimeoutError(f"not within {seconds} s: {what}")
        time.sleep(0.05)
    return time.monotonic() - began


def launch(command, log, variables, **options):
    """Appends the output to `log`. The process asks no metadata service for credentials, and looks for no update."""
    variables = {"AWS_EC2_METADATA_DISABLED": "true", "MINIO_UPDATE": "off"} | variables
    with open(log, "a") as output:
        watch_log(log)
        return subprocess.Popen(command, env=variables, stdout=output, stderr=output, **options)


def launch_minio(program, address, data):
    variables = {"MINIO_ROOT_USER": KEY[0], "MINIO_ROOT_PASSWORD": KEY[1], "HOME": data.parent}
    return launch([program, "server", "--quiet", "--address", address, data], f"{data}.log", variables)
