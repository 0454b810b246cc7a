"""Starts the processes of the Python suites, and waits for conditions."""

import subprocess
import time

KEY = ("strandline", "strandline-secret")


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
        return subprocess.Popen(command, env=variables, stdout=output, stderr=output, **options)


def launch_minio(program, address, data):
    variables = {"MINIO_ROOT_USER": KEY[0], "MINIO_ROOT_PASSWORD": KEY[1], "HOME": data.parent}
    return launch([program, "server", "--quiet", "--address", address, data], f"{data}.log", variables)
