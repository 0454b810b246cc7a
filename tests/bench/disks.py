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


def device_of(directory):
    number = os.stat(directory).st_dev
    return f"{os.major(number)}:{os.minor(number)}"


def counters():
    """The write requests and the cache flushes that the brokers' disk has completed."""
    fields = pathlib.Path(f"/sys/dev/block/{device_of(tempfile.gettempdir())}/stat").read_text().split()
    return {"writes": int(fields[4]), "flushes": int(fields[15])}


@contextlib.contextmanager
def file_system(kind):
    """New brokers keep their data on a new file system. Its loop device bypasses the page cache."""
    if os.geteuid() != 0:
        raise SystemExit("only root can mount a file system")
    with contextlib.ExitStack() as undo:
        directory = pathlib.Path(undo.enter_context(tempfile.TemporaryDirectory(prefix="bench-disk-")))
        image, mounted = directory / "image", directory / "mounted"
        mounted.mkdir()
        subprocess.run(["truncate", "-s", str(IMAGE_BYTES), image], check=True)
        subprocess.run([*FORMATS[kind], image], check=True)
        device = subprocess.check_output(["losetup", "--find", "--show", "--direct-io=on", image], text=True).strip()
        undo.callback(subprocess.run, ["losetup", "--detach", device], check=True)
        subprocess.run(["mount", device, mounted], check=True)
        undo.callback(subprocess.run, ["umount", "--lazy", mounted], check=True)
        undo.callback(setattr, tempfile, "tempdir", tempfile.tempdir)
        tempfile.tempdir = str(mounted)
        yield


@contextlib.contextmanager
def gp3():
    """ext4 with the baseline of gp3. Each flush of a new broker takes a millisecond longer, and a cgroup limits its writes."""
    with file_system("ext4"), contextlib.ExitStack() as undo:
        library, device = peers.CACHE / "bin/slow_flush.so", device_of(tempfile.gettempdir())
        subprocess.run(["cc", "-O2", "-shared", "-fPIC", "-o", library, peers.ROOT / "tests/bench/slow_flush.c"], check=True)
        root = pathlib.Path("/sys/fs/cgroup")
        if (root / "blkio").is_dir():
            root /= "blkio"
            limits = {"blkio.throttle.write_iops_device": GP3_IOPS, "blkio.throttle.write_bps_device": GP3_BYTES_PER_SECOND}
        else:
            limits = {"io.max": f"wiops={GP3_IOPS} wbps={GP3_BYTES_PER_SECOND}"}
        group = root / f"strandline-bench-{os.getpid()}"
        group.mkdir()
        undo.callback(group.rmdir)
        for name, limit in limits.items():
            (group / name).write_text(f"{device} {limit}")
        peers.LAUNCHER += ["sh", "-c", 'echo $$ >"$0" && exec "$@"', str(group / "cgroup.procs"), "env", f"LD_PRELOAD={library}"]
        undo.callback(peers.LAUNCHER.clear)
        yield
