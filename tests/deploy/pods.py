"""The sandbox of a pod: its own network namespace, a read-only root with its volumes, and its user.

Needs root, and private network and mount namespaces.
"""

import itertools
import os
import pathlib
import re
import shutil
import ssl
import subprocess
import urllib.request

NODE_ADDRESS = "10.99.0.1"
NUMBERS = itertools.count(10)


def shell(script, *arguments):
    subprocess.run(["sh", "-ec", script, "sh", *map(str, arguments)], check=True)


def prepare_node():
    shell(f"mount -t tmpfs tmpfs /run; ip link set lo up; ip link add pods up type bridge; ip address add {NODE_ADDRESS}/16 dev pods")


class Sandbox:
    """`volumes` has the directory of each volume. The containers of a pod have the same image and mounts."""

    def __init__(self, directory, pod, binary, volumes, fields):
        number = next(NUMBERS)
        self.spec, self.fields = pod["spec"], fields
        self.network, self.root = f"pod{number}", directory / f"root-{number}"
        self.address = f"10.99.{1 + number // 250}.{1 + number % 250}"
        shell(
            'ip netns add "$1"; ip link add "$1" up master pods type veth peer name eth0 netns "$1";'
            'ip -n "$1" address add "$2/16" dev eth0; ip -n "$1" link set eth0 up; ip -n "$1" link set lo up',
            self.network, self.address,
        )
        (container,) = self.spec["containers"]
        mounts = {path: path for path in ("/usr", "/proc", "/sys", "/dev", "/etc/hosts")} | {"/image/strandline": binary}
        mounts |= {mount["mountPath"]: volumes[mount["name"]] for mount in container["volumeMounts"]}
        for inside, outside in mounts.items():
            target = self.root / inside.lstrip("/")
            target.parent.mkdir(parents=True, exist_ok=True)
            target.mkdir() if os.path.isdir(outside) else target.touch()
        for link in ("bin", "lib", "lib64"):
            (self.root / link).symlink_to(f"usr/{link}")
        access = "ro" if container["securityContext"]["readOnlyRootFilesystem"] else "rw"
        shell(f'mount --bind "$1" "$1"; mount -o remount,bind,{access} "$1"', self.root)
        for inside, outside in mounts.items():
            shell('mount --bind "$1" "$2"', outside, self.root / inside.lstrip("/"))

    def remove(self):
        shell('ip link delete "$1"; ip netns delete "$1"; umount --lazy "$2"', self.network, self.root)

    def environment(self, container):
        def value(variable):
            return self.fields[variable["valueFrom"]["fieldRef"]["fieldPath"]] if "valueFrom" in variable else variable.get("value", "")

        return {"PATH": "/image:/usr/bin"} | {variable["name"]: value(variable) for variable in container["env"]}

    def start(self, container, **options):
        """Expands $(NAME) and $$ as Kubernetes does."""
        environment = self.environment(container)

        def expand(found):
            return environment.get(found[1], found[0]) if found[1] else "$"

        words = container.get("command", ["strandline"]) + container.get("args", [])
        return self.execute(container, [re.sub(r"\$\$|\$\((\w+)\)", expand, word) for word in words], **options)

    def execute(self, container, words, **options):
        user = self.spec["securityContext"]
        enter = [shutil.which("nsenter"), f"--net=/run/netns/{self.network}", shutil.which("chroot")]
        command = [*enter, f"--userspec={user['runAsUser']}:{user['runAsGroup']}", self.root, *words]
        return subprocess.Popen(command, env=self.environment(container), text=True, start_new_session=True, **options)

    def passes(self, probe):
        """A kubelet does not verify certificates."""
        (container,) = self.spec["containers"]
        request = container[probe]["httpGet"]
        port = next(port["containerPort"] for port in container["ports"] if port["name"] == request["port"])
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        try:
            return get(f"{request['scheme'].lower()}://{self.address}:{port}{request['path']}", context) is not None
        except OSError:
            return False


def get(url, context, headers=None):
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context))
    with opener.open(urllib.request.Request(url, headers=headers or {}), timeout=10) as response:
        return response.read().decode()


def unmount(directory):
    """Detaches every mount below a directory, so that its removal reaches nothing else."""
    points = [line.split()[1] for line in pathlib.Path("/proc/mounts").read_text().splitlines()]
    for point in reversed([point for point in points if point.startswith(f"{directory}/")]):
        subprocess.run(["umount", point], check=True)
