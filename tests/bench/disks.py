"""The disks of a comparison: file systems on loop devices, the limits of an EBS gp3 volume, and a device's counters."""

import contextlib
import os
import pathlib
import subprocess
import tempfile

import peers

IMAGE_BYTES = 24 << 30
FORMATS = {"ext4": ["mkfs.ext4", "-q", "-E", "lazy_itable_init=0,lazy_journal_init=0"], "xfs": ["mkfs.xfs", "-q"]}
GP3_IOPS, GP3_BYTES_PER_SECOND = 3000, 125 << 20
CGROUPS = pathlib.Path("/sys/fs/cgroup")


def major_minor(device):
    return f"{os.major(device)}:{os.minor(device)}"


def counters():
    """The write requests, their bytes and the cache flushes that the brokers' disk has completed."""
    fields = pathlib.Path(f"/sys/dev/block/{major_minor(os.stat(tempfile.gettempdir()).st_dev)}/stat").read_text().split()
    return {"writes": int(fields[4]), "bytes": 512 * int(fields[6]), "flushes": int(fields[15])}


@contextlib.contextmanager
def loop_device(backing):
    """A block device that bypasses the page cache."""
    device = subprocess.check_output(["losetup", "--find", "--show", "--direct-io=on", backing], text=True).strip()
    try:
        yield device
    finally:
        subprocess.run(["losetup", "--detach", device], check=True)


@contextlib.contextmanager
def file_system(kind, layers=1):
    """New brokers keep their data on a new file system, on so many stacked loop devices. Yields the number of the lowest."""
    if os.geteuid() != 0:
        raise SystemExit("only root can mount a file system")
    with contextlib.ExitStack() as undo:
        directory = pathlib.Path(undo.enter_context(tempfile.TemporaryDirectory(prefix="bench-disk-")))
        stack, mounted = [directory / "image"], directory / "mounted"
        mounted.mkdir()
        subprocess.run(["truncate", "-s", str(IMAGE_BYTES), stack[0]], check=True)
        subprocess.run([*FORMATS[kind], stack[0]], check=True)
        for _ in range(layers):
            stack.append(undo.enter_context(loop_device(stack[-1])))
        subprocess.run(["mount", stack[-1], mounted], check=True)
        undo.callback(subprocess.run, ["umount", "--lazy", mounted], check=True)
        undo.callback(setattr, tempfile, "tempdir", tempfile.tempdir)
        tempfile.tempdir = str(mounted)
        yield major_minor(os.stat(stack[1]).st_rdev)


def version_1_group(controller):
    """The cgroup of this process for a controller of cgroup v1; None where the controller belongs to v2."""
    for line in pathlib.Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, path = line.split(":", 2)
        if controller in controllers.split(","):
            return CGROUPS / controller / path.lstrip("/")
    return None


@contextlib.contextmanager
def launching(*command):
    """New brokers are started by this command."""
    before = peers.LAUNCHER.copy()
    peers.LAUNCHER += command
    try:
        yield
    finally:
        peers.LAUNCHER[:] = before


@contextlib.contextmanager
def new_group(parent, limits):
    """New brokers run in a new cgroup."""
    group = pathlib.Path(tempfile.mkdtemp(prefix="strandline-bench-", dir=parent))
    try:
        for name, limit in limits.items():
            (group / name).write_text(str(limit))
        with launching("sh", "-c", 'echo $$ >"$0" && exec "$@"', str(group / "cgroup.procs")):
            yield
    finally:
        group.rmdir()


@contextlib.contextmanager
def gp3(memory_bytes=None):
    """ext4 with the baseline of gp3. Each flush of a new broker takes a millisecond longer, and a cgroup limits the writes.

    `memory_bytes` limits the new brokers together, with their page cache.
    """
    # A cgroup counts writes before the block layer merges them. The lower device gets the merged requests, as a volume does.
    with file_system("ext4", layers=2) as device, contextlib.ExitStack() as undo:
        library = peers.CACHE / "bin/slow_flush.so"
        subprocess.run(["cc", "-O2", "-shared", "-fPIC", "-o", library, peers.ROOT / "tests/bench/slow_flush.c"], check=True)
        if version_1_group("blkio"):
            # Version 1 charges the kernel's write-back to the root, so the limits of a child would miss Kafka's writes.
            for name, limit in (("iops", GP3_IOPS), ("bps", GP3_BYTES_PER_SECOND)):
                setting = CGROUPS / f"blkio/blkio.throttle.write_{name}_device"
                setting.write_text(f"{device} {limit}")
                undo.callback(setting.write_text, f"{device} 0")
            if memory_bytes:
                undo.enter_context(new_group(version_1_group("memory"), {"memory.limit_in_bytes": memory_bytes}))
        else:
            limits = {"io.max": f"{device} wiops={GP3_IOPS} wbps={GP3_BYTES_PER_SECOND}", "memory.max": memory_bytes or "max"}
            undo.enter_context(new_group(CGROUPS, limits))
        undo.enter_context(launching("env", f"LD_PRELOAD={library}"))
        yield
