"""The part of tests/deploy/boot that runs in the namespaces.

Usage: boot.py WORK PACKAGE MINIO
"""

import base64
import contextlib
import gzip
import json
import os
import shlex
import shutil
import stat
import subprocess
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import boto3
import botocore.config
import yaml
from processes import launch_minio

WORK, PACKAGE, MINIO = map(Path, sys.argv[1:])
ROOT = WORK / "root"
S3, MOCK = "http://127.0.0.1:9000", "http://127.0.0.1:9001"
CAP_SYS_RESOURCE = 24
ENVIRONMENT = {
    "PATH": "/usr/local/sbin:/usr/sbin:/usr/bin",
    "AWS_EC2_METADATA_SERVICE_ENDPOINT": MOCK,
    "AWS_ENDPOINT_URL_SECRETS_MANAGER": MOCK,
    "AWS_ENDPOINT_URL_S3": S3,
}


class Aws(BaseHTTPRequestHandler):
    """The instance metadata service, Secrets Manager, and the download of the SSM agent."""

    credentials = None

    def respond(self, body, status=200):
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("X-aws-ec2-metadata-token-ttl-seconds", "600")
        self.end_headers()
        self.wfile.write(body)

    def do_PUT(self):
        self.respond(b"token")

    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.respond(json.dumps({"SecretString": "s" * 48}).encode())

    def do_GET(self):
        if self.path == "/agent.deb":
            self.respond((WORK / "agent.deb").read_bytes())
        elif self.path.endswith("/placement/region"):
            self.respond(b"eu-west-1")
        elif self.headers["X-aws-ec2-metadata-token"] != "token" or not self.credentials or "security-credentials" not in self.path:
            self.respond(b"", 404)
        else:
            self.respond(json.dumps(self.credentials).encode() if self.path.endswith("/role") else b"role")

    def log_message(self, *_):
        pass


def run(*command):
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def inside(path):
    return ROOT / path.lstrip("/")


def write(path, content, mode):
    inside(path).parent.mkdir(parents=True, exist_ok=True)
    inside(path).write_bytes(content)
    inside(path).chmod(mode)


def write_user_data():
    """Returns the variables of the boot."""
    lines = map(json.loads, (WORK / "rendered.json").read_text().splitlines())
    resources = next(line for line in lines if line["type"] == "test_state")["test_state"]["root_module"]["resources"]
    user_data = yaml.safe_load(next(r for r in resources if r["type"] == "aws_instance")["values"]["user_data"])
    for file in user_data["write_files"]:
        write(file["path"], gzip.decompress(base64.b64decode(file["content"])), int(file["permissions"], 8))
    assert {f"strandline-boot@{unit}" for unit in ("broker.service", "ssm-agent.service", "grow.timer")} <= set(user_data["runcmd"][-1])
    unit = inside("/etc/systemd/system/strandline-boot@.service").read_text()
    assert "\nRestart=on-failure\n" in unit and "\nStartLimitIntervalSec=0\n" in unit
    (WORK / "boot.service").write_text(unit.replace("=/usr/local/", f"={ROOT}/usr/local/"))
    (WORK / "boot.timer").write_text(inside("/etc/systemd/system/strandline-boot@.timer").read_text())
    run("systemd-analyze", "verify", "--man=no", WORK / "boot.service", WORK / "boot.timer")
    text = inside("/etc/strandline/boot.env").read_text()
    write("/etc/strandline/boot.env", f"{text}S3_ENDPOINT={S3}\nSSM_AGENT_URL={MOCK}/agent.deb\n".encode(), 0o600)
    return dict(word.split("=", 1) for word in shlex.split(text))


def prepare_root():
    run("mount", "-t", "proc", "-o", "ro", "proc", inside("/proc"))
    run("mount", "-t", "tmpfs", "tmpfs", inside("/dev"))
    for name in ("null", "urandom"):
        os.mknod(inside(f"/dev/{name}"), stat.S_IFCHR, Path(f"/dev/{name}").stat().st_rdev)
        inside(f"/dev/{name}").chmod(0o666)
    write("/etc/fstab", b"", 0o644)
    write("/etc/ssl/certs/ca-certificates.crt", Path("/etc/ssl/certs/ca-certificates.crt").read_bytes(), 0o644)
    inside("/etc/sysctl.d").mkdir(exist_ok=True)
    # The kernel is shared with this machine, so its settings stay as they are.
    for program in ("systemctl", "sysctl"):
        write(f"/usr/local/sbin/{program}", b'#!/bin/sh\necho "$*" >>/calls\n[ "$1" != is-active ]\n', 0o755)
    (WORK / "agent/DEBIAN").mkdir(parents=True)
    control = "Package: amazon-ssm-agent\nVersion: 1\nArchitecture: all\nMaintainer: none\nDescription: mock\n"
    (WORK / "agent/DEBIAN/control").write_text(control)
    run("dpkg-deb", "--build", WORK / "agent", WORK / "agent.deb")


def boot(part, failure=None):
    command = ["/usr/sbin/chroot", ROOT, "/usr/local/sbin/strandline-boot", part]
    done = subprocess.run(command, env=ENVIRONMENT, check=False, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=120)
    print(f"{part}: status {done.returncode}: {done.stdout.strip()[-300:]}", flush=True)
    assert (done.returncode == 0) == (failure is None) and (failure or "") in done.stdout
    assert inside(f"/var/lib/strandline-boot/{part}.done").exists() == (failure is None and part != "grow")


def client(service):
    options = botocore.config.Config(retries={"max_attempts": 10})
    keys = {"aws_access_key_id": "strandline", "aws_secret_access_key": "strandline-secret"}
    return boto3.client(service, "eu-west-1", endpoint_url=S3, config=options, **keys)


def serve_until(cleanup, condition):
    """Runs the broker as its unit would."""
    command = ["/usr/sbin/chroot", "--userspec=strandline:strandline", ROOT, "strandline", "server", "/etc/strandline/server.properties"]
    broker = cleanup.enter_context(subprocess.Popen(command, env=ENVIRONMENT))
    cleanup.callback(broker.kill)
    deadline = time.monotonic() + 60
    while not condition():
        assert broker.poll() is None and time.monotonic() < deadline
        time.sleep(0.2)
    return broker


def restore(cleanup, bucket):
    """New instances with restore_from_bucket."""
    original, data = inside("/etc/strandline/boot.env").read_text(), inside("/var/lib/strandline/data")

    def boot_with(variable, failure=None):
        inside("/etc/strandline/boot.env").write_text(f"{original}{variable}\n")
        inside("/var/lib/strandline-boot/broker.done").unlink(missing_ok=True)
        boot("broker", failure)

    def points():
        return {entry["Key"] for entry in client("s3").list_objects_v2(Bucket=bucket)["Contents"] if entry["Key"].endswith(".complete")}

    boot_with("RESTORE_BROKERS=1", "has no restore point")
    broker = serve_until(cleanup, points)
    broker.kill()
    broker.wait()
    data.rename(data.with_name("lost"))
    boot_with("RESTORE_WAIT_FOR=127.0.0.1", "waiting until broker 1")
    boot_with("RESTORE_BROKERS=1\nRESTORE_POINT=999\nRESTORE_PARTIAL=yes", "has no such restore point")
    boot_with("RESTORE_BROKERS=1")
    identity, before = (data / "meta.properties").read_text(), points()
    boot_with("RESTORE_BROKERS=1")
    change_image()
    assert (data / "meta.properties").read_text() == identity
    serve_until(cleanup, lambda: points() > before)


def change_image():
    """The user has other ids, and an earlier release's package has changed only the top directory."""
    disk = inside("/var/lib/strandline")
    files = [path for path in disk.rglob("*") if path.name != "lost+found"]
    assert len(files) > 5
    owner = disk.stat()
    outside = inside("/etc/fstab")
    (disk / "link").symlink_to("/etc/fstab")
    for path in (*files, disk / "link"):
        os.lchown(path, owner.st_uid + 1, owner.st_gid + 1)
    inside("/var/lib/strandline-boot/broker.done").unlink()
    boot("broker")
    assert {(path.stat().st_uid, path.stat().st_gid) for path in files} == {(owner.st_uid, owner.st_gid)}
    assert outside.stat().st_uid == 0 and (disk / "lost+found").stat().st_uid == 0


def grow(device):
    run("truncate", "-s", "2G", WORK / "disk")
    run("losetup", "--set-capacity", device)
    capabilities = int(Path("/proc/self/status").read_text().split("CapEff:")[1].split()[0], 16)
    if capabilities >> CAP_SYS_RESOURCE & 1:
        boot("grow")
        assert shutil.disk_usage(inside("/var/lib/strandline")).total > 1.8 * 2**30
    else:
        boot("grow", "is mounted on /var/lib/strandline; on-line resizing required")
        print("not checked: the new size of the file system, because its growth needs CAP_SYS_RESOURCE")


def main(cleanup):
    variables = write_user_data()
    prepare_root()
    boot("broker", "is not attached yet")
    boot("grow")
    boot("ssm-agent", "unreachable")

    run("truncate", "-s", "1G", WORK / "disk")
    device = run("losetup", "--find", "--show", WORK / "disk")
    cleanup.callback(run, "losetup", "--detach", device)
    inside(variables["DATA_DISK"]).parent.mkdir(parents=True)
    os.mknod(inside(variables["DATA_DISK"]), stat.S_IFBLK | 0o600, Path(device).stat().st_rdev)
    boot("broker", "unreachable")
    inside("/var/lib/strandline/records").write_text("kept")
    run("umount", inside("/var/lib/strandline"))

    run("ip", "link", "set", "lo", "up")
    threading.Thread(target=ThreadingHTTPServer(("127.0.0.1", 9001), Aws).serve_forever, daemon=True).start()
    minio = cleanup.enter_context(launch_minio(MINIO, "127.0.0.1:9000", WORK / "minio"))
    cleanup.callback(minio.kill)
    boot("ssm-agent")
    boot("broker", "404")

    bucket, key = variables["PACKAGE_URL"].removeprefix("s3://").split("/", 1)
    client("s3").create_bucket(Bucket=bucket)
    client("s3").put_object(Bucket=bucket, Key=key, Body=b"not the package")
    role = client("sts").assume_role(RoleArn="arn:aws:iam::123456789012:role/role", RoleSessionName="boot")["Credentials"]
    expiration = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + 3000))
    Aws.credentials = {**role, "Code": "Success", "Token": role["SessionToken"], "Expiration": expiration, "SecretAccessKey": "wrong"}
    boot("broker", "403")
    Aws.credentials["SecretAccessKey"] = role["SecretAccessKey"]
    boot("broker", "did NOT match")
    client("s3").put_object(Bucket=bucket, Key=key, Body=PACKAGE.read_bytes())
    boot("broker")
    boot("broker")

    grow(device)
    assert inside("/var/lib/strandline/records").read_text() == "kept"
    assert len(inside("/etc/fstab").read_text().splitlines()) == 1
    assert inside("/var/log/strandline-check.log").read_text().endswith("\nok\n")
    calls = inside("/calls").read_text()
    assert "enable --now --no-block strandline.service" in calls and "enable --now amazon-ssm-agent.service" in calls
    restore(cleanup, bucket)


with contextlib.ExitStack() as stack:
    main(stack)
