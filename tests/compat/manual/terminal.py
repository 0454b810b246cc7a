"""A reader's home directory, shell and servers. Each page has its own."""

import os
import pathlib
import re
import signal
import subprocess
import time
import urllib.request

from processes import launch_minio, watch_log

from manual import ROOT, Failure
from manual.process import Process

# The pages print the home directory, which is also the first working directory, under this name.
PRINTED_HOME = "/home/demo"


def wait_for(what, condition, seconds=60):
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            raise Failure(f"not within {seconds} s: {what}")
        time.sleep(0.25)


def node_command(number):
    return f"strandline server node{number}.properties"


class Terminal:
    def __init__(self, root, broker):
        """The state after `cargo install`, below the empty directory `root`."""
        self.root = root
        self.home = self.directory = root / "demo"
        (self.home / ".cargo/bin").mkdir(parents=True)
        (self.home / ".cargo/bin/strandline").symlink_to(broker)
        self.log = root / "log"
        self.log.touch()
        watch_log(self.log)
        # The processes in other terminals, by their command.
        self.servers = {}
        # For each server that may not be ready yet, the command that succeeds once it is.
        self.starting = {}
        self.stores = []
        # For a page's module: values that a later step or check needs.
        self.notes = {}
        inherited = {k: v for k, v in os.environ.items() if not k.startswith(("KAFKA_", "STRANDLINE", "AWS_", "XDG_", "RUST_LOG"))}
        self.environment = inherited | {
            "AWS_EC2_METADATA_DISABLED": "true",
            "HOME": str(self.home),
            "PATH": f"{self.home}/.cargo/bin:{os.environ['PATH']}",
            "TERM": "xterm",
        }

    def launch(self, command, typed=""):
        return Process(command.replace(PRINTED_HOME, str(self.home)), self.directory, self.environment, self.log, typed)

    def as_printed(self, process):
        return process.text().replace(str(self.home), PRINTED_HOME)

    def attempt(self, command):
        """Runs a command of the test's own, with pipes instead of a terminal."""
        arguments = ["bash", "-e", "-o", "pipefail", "-c", command]
        return subprocess.run(arguments, cwd=self.directory, env=self.environment, input="", capture_output=True, text=True, timeout=200)

    def shell(self, command):
        """Like `attempt`, but the command must succeed. Returns its standard output."""
        done = self.attempt(command)
        if done.returncode != 0:
            raise Failure(f"{command}: status {done.returncode}: {done.stdout[-500:]}{done.stderr[-1500:]}")
        return done.stdout

    def wait_until(self, command, seconds=60):
        wait_for(command, lambda: self.attempt(command).returncode == 0, seconds)

    def change_shell(self, command):
        """Runs `cd`, `export`, `unset` or an assignment, whose effect later commands see."""
        variables = self.shell(f"set -a\n{command}\nenv -0").split("\0")[:-1]
        self.environment = dict(variable.split("=", 1) for variable in variables)
        self.directory = pathlib.Path(self.environment["PWD"])

    def health_command(self, command):
        """The command that asks a server whether it is ready, or None if `command` starts no server."""
        if command.startswith("strandline server "):
            settings = (self.directory / command.split()[2]).read_text()
        elif command.startswith("strandline dev"):
            settings = command
        else:
            return None
        address = [*re.findall(r"(?:http\.listener=|--http )(\S+)", settings)][-1:] or ["127.0.0.1:9644"]
        if "--secure" in command:
            return f"strandline health --http https://{address[0]} --command-config {self.directory}/.strandline/client.properties"
        if re.search(r"^strandline\.http\.security\.protocol=.*SSL", settings, re.M):
            return f"strandline health --http https://{address[0]} --command-config {self.directory}/admin.properties"
        return f"strandline health --http {address[0]}"

    def start(self, command, ready=None):
        """Starts a command as if in another terminal. Only `wait_for_servers` waits until it is ready, because voters need each other."""
        if command in self.servers:
            raise Failure(f"{command} is still running")
        if ready := ready or self.health_command(command):
            self.starting[command] = ready
        self.servers[command] = self.launch(f"exec {command}" if re.match(r"[\w.-]+ [^|;\n]*$", command) else command)
        return self.servers[command]

    def wait_for_servers(self):
        while self.starting:
            command, ready = self.starting.popitem()
            process = self.servers[command]
            wait_for(f"{command} is ready", lambda p=process, r=ready: not p.is_running() or self.attempt(r).returncode == 0, 120)
            if not process.is_running():
                raise Failure(f"{command} exited:\n{self.servers.pop(command).text()[-2000:]}")

    def stop(self, command):
        """Stops a server, which must exit cleanly."""
        self.starting.pop(command, None)
        process = self.servers.pop(command)
        process.send(signal.SIGTERM)
        if (status := process.wait(90)) not in (0, -signal.SIGTERM):
            raise Failure(f"{command} exited with status {status}:\n{process.text()[-2000:]}")

    def kill(self, command):
        self.starting.pop(command, None)
        self.servers.pop(command).kill()

    def start_node(self, number):
        self.start(node_command(number))

    def stop_node(self, number):
        self.stop(node_command(number))

    def kill_node(self, number):
        self.kill(node_command(number))

    def start_minio(self, *buckets, port=9000):
        """Starts a MinIO with the access key `processes.KEY`, and returns its process. A second start on a port finds the old data."""
        install = 'source tests/harness/lib.sh && install_minio >&2 && echo "$CACHE/bin/minio"'
        program = subprocess.run(["bash", "-c", install], cwd=ROOT, stdout=subprocess.PIPE, text=True, check=False).stdout.strip()
        if not program:
            raise Failure("MinIO could not be installed")
        data = self.root / f"minio-{port}"
        for bucket in ("", *buckets):
            (data / bucket).mkdir(exist_ok=True)
        self.stores.append(launch_minio(program, f"127.0.0.1:{port}", data))

        def is_ready():
            try:
                return urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://127.0.0.1:{port}/minio/health/cluster")
            except OSError:
                return False

        wait_for("MinIO is ready", is_ready)
        return self.stores[-1]

    def stop_servers(self):
        self.wait_for_servers()
        for command in reversed(list(self.servers)):
            self.stop(command)

    def close(self):
        for process in self.servers.values():
            process.kill()
        for store in self.stores:
            store.kill()
            store.wait()
