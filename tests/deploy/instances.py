"""Lets the instances of the AWS simulator run real brokers, and records each call that stops one.

A broker starts from its instance's user data when the data disk is attached. Its address is on the loopback
interface, and its disk and the bucket are directories. tests/deploy/boot tests the real boot script.
"""

import base64
import gzip
import shlex
import socket
import ssl
import subprocess
import threading
import time

import aws_simulator  # noqa: F401
import yaml
from moto.ec2.models.elastic_block_store import EBSBackend
from moto.ec2.models.instances import Instance
from pods import get
from processes import launch

ENDPOINT = "http://127.0.0.1:5000"
CREDENTIALS = {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test", "AWS_REGION": "eu-west-1", "AWS_ENDPOINT_URL": ENDPOINT}


class Instances:
    """`packages` has the binary for the checksum of each package."""

    def __init__(self, directory, packages):
        self.directory, self.packages = directory, packages
        self.machines = {}
        # Each call that has ended a broker: its id, and the other brokers that were not in sync.
        self.stops = []
        attach, stop, terminate = EBSBackend.attach_volume, Instance.stop, Instance.terminate

        def attach_and_boot(backend, volume_id, instance_id, device_path, *more, **named):
            if device_path == "/dev/sdf":
                machine = Machine(self, backend.get_instance(instance_id), volume_id)
                self.machines[machine.id] = machine
            return attach(backend, volume_id, instance_id, device_path, *more, **named)

        EBSBackend.attach_volume = attach_and_boot
        Instance.stop = lambda instance: self.shut_down(instance) or stop(instance)
        Instance.terminate = lambda instance: self.shut_down(instance) or terminate(instance)

    def shut_down(self, instance):
        for machine in list(self.machines.values()):
            if machine.instance is instance and not machine.is_off:
                others = [other for other in self.machines.values() if other is not machine]
                self.stops.append((machine.id, [other.id for other in others if not other.is_in_sync()]))
                machine.end(subprocess.Popen.terminate)

    def kill(self, *ids):
        for broker in ids or list(self.machines):
            self.machines[broker].end(subprocess.Popen.kill)


class Machine:
    def __init__(self, instances, instance, volume):
        self.instances, self.instance, self.volume, self.address = instances, instance, volume, instance.private_ip
        user_data = yaml.safe_load(base64.b64decode(str(instance.user_data)))
        files = {file["path"]: gzip.decompress(base64.b64decode(file["content"])).decode() for file in user_data["write_files"]}
        self.boot = dict(word.split("=", 1) for word in shlex.split(files["/etc/strandline/boot.env"]))
        self.properties = dict(line.split("=", 1) for line in files["/etc/strandline/server.properties"].splitlines())
        self.id = int(self.properties["node.id"])
        self.data = instances.directory / volume / "data"
        self.properties |= {
            "listeners": self.properties["listeners"].replace("://:", f"://{self.address}:"),
            "strandline.http.listener": f"{self.address}:9644",
            "log.dirs": self.data,
            "strandline.remote.store.url": f"file://{instances.directory}/bucket",
        }
        self.file = instances.directory / f"{instance.id}.properties"
        self.file.write_text("".join(f"{key}={value}\n" for key, value in self.properties.items()))
        subprocess.run(["ip", "address", "replace", f"{self.address}/32", "dev", "lo"], check=True)
        self.process, self.is_off, self.lock = None, False, threading.Lock()
        threading.Thread(target=self.run, daemon=True).start()

    def launch(self, *words):
        with self.lock:
            if not self.is_off:
                binary = self.instances.packages[self.boot["PACKAGE_SHA256"]]
                self.process = launch([binary, *words], self.instances.directory / f"broker-{self.id}.log", CREDENTIALS)
        return self.process.wait() if self.process else 1

    def run(self):
        while not self.is_off:
            time.sleep(2)
            if (self.data / "__cluster_metadata").exists() or self.is_restored():
                self.launch("server", self.file)

    def is_restored(self):
        if brokers := self.boot["RESTORE_BROKERS"]:
            return self.launch("tier", "restore", self.file, "--brokers", brokers) == 0
        with socket.socket() as probe:
            return not self.boot["RESTORE_WAIT_FOR"] or probe.connect_ex((self.boot["RESTORE_WAIT_FOR"], 9093)) == 0

    def end(self, signal):
        with self.lock:
            self.is_off = True
        if self.process:
            signal(self.process)
            self.process.wait()

    def is_in_sync(self):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        try:
            return bool(get(f"https://{self.address}:9644/readyz?in_sync=true", context))
        except OSError:
            return False
