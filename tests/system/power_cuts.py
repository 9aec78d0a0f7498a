"""Power cuts: `python -m tests.system.power_cuts MODULE:SCENARIO DIRECTORY [ARGUMENTS]`, as root in namespaces.

The image behind a loop device has only what the kernel has sent to the disk, so a copy is what the next boot finds.
Torn sectors and a disk that ignores flushes are not modelled.
"""

import io
import json
import os
import random
import subprocess
import sys
from contextlib import contextmanager, redirect_stdout
from itertools import count
from pathlib import Path
from pkgutil import resolve_name

import av
import trio

from node.cli import main
from node.virtual_desktops.x_server import virtual_display
from pipeline import durable
from pipeline.child import child
from pipeline.clock import wall_ms
from pipeline.programs import python_command
from pipeline.sources.testcard import read_clock
from tests.system.cards import card
from tests.system.crash import HEIGHT, SMALL, WIDTH
from tests.system.waiting import awaited, wait_blocking

MOUNT_OPTIONS = {"ext4": "noinit_itable", "xfs": "nouuid", "btrfs": "defaults"}
CUTS_PER_RECORDING = 10
SYNCS = "fsync,fdatasync,syncfs,msync"
_numbers = count()


def run(*words):
    return subprocess.check_output([*map(str, words)], text=True).strip()


class LoopDisk:
    def __init__(self, image, kind):
        self.image, self.kind, self.path = image, kind, image.with_suffix("")

    @classmethod
    def create(cls, directory, kind="ext4"):
        image = directory / f"{next(_numbers)}.img"
        run("truncate", "-s", "4G", image)
        run(f"mkfs.{kind}", "-q", image)
        return cls(image, kind)

    @contextmanager
    def mounted(self, path=None):
        """Boot from the disk, and discard it afterwards. It hides any disk that is mounted at `path`."""
        self.path = path or self.path
        self.path.mkdir(exist_ok=True)
        if not self.image.exists():
            run("tar", "-xPf", archive := self.image.with_suffix(".zst"))
            archive.unlink()
        run("mount", "-o", f"loop,noatime,{MOUNT_OPTIONS[self.kind]}", self.image, self.path)
        device = run("findmnt", "-no", "SOURCE", self.path).split()[-1]
        self._statistics = Path("/sys/block", Path(device).name, "stat")
        yield self.path
        # The workers of a killed daemon end after it, and have its log open until then.
        wait_blocking(f"unmounting of {self.path}", self._unmount)
        self.image.unlink()

    def _unmount(self):
        return subprocess.run(["umount", self.path], check=False).returncode == 0

    def compress(self):
        """Save memory until the disk is mounted."""
        run("tar", "-cSPf", self.image.with_suffix(".zst"), "-I", "zstd -1", "--remove-files", self.image)

    def _writes(self):
        """Return the sectors written so far, and the requests in flight."""
        fields = self._statistics.read_text().split()
        return int(fields[6]), int(fields[8])

    def cut(self):
        """Return the disk as a power cut would leave it, and the time of that cut. The programs carry on."""
        copy = self.image.with_stem(str(next(_numbers)))
        while True:
            before, at = self._writes(), wall_ms()
            run("cp", "--sparse=always", self.image, copy)
            if before == self._writes() and not before[1]:
                return LoopDisk(copy, self.kind), at

    def commit_metadata(self):
        """Sync another file, as any program may. ext4 then stores the lengths of all files, without their content."""
        durable.replace(self.path / "another program", b".")


def short_directory():
    """Return an empty directory of this namespace, whose path is short enough for sockets."""
    run("mount", "-t", "tmpfs", "run", "/run")
    return Path("/run")


def without_syncs(*paths):
    """Return the prefix of a command whose syncs succeed without doing anything: those of these paths, or else all."""
    only = (f"-P{path}" for path in paths)
    return ["strace", "-Dfqq", "-o/dev/null", *only, f"-etrace={SYNCS}", f"-einject={SYNCS}:retval=0"]


def lucid(home, *words):
    """Run a command in this process, and return its exit code and result."""
    with redirect_stdout(io.TextIOWrapper(io.BytesIO(), write_through=True)) as output:
        code = main(["--home", str(home), "--json", *map(str, words)])
    return code, json.loads(output.buffer.getvalue().splitlines()[-1])


async def _record_and_cut(disk, cuts, chance):
    home, options = disk.path / "home", chance.choice([[], ["--chunk-bytes", SMALL]])
    await trio.run_process(python_command("node", "--home", home, "init", "--insecure-plaintext-keys"))
    async with (
        virtual_display(WIDTH, HEIGHT) as display,
        card(display, "--busy", "0"),
        child(["env", f"DISPLAY={display}", "xdotool", "key", "--repeat", "9999", "--delay", "120", "a"]),
        child(python_command("node", "--home", home, "record", "--display", display, *options)),
    ):
        await awaited("the first frame", lambda: any(home.glob("journals/*/0-*.journal")))
        started, copies = wall_ms(), []
        for _ in range(cuts):
            await trio.sleep(chance.uniform(0.1, 1.5))
            if chance.random() < 0.7:
                disk.commit_metadata()
            copies.append((*disk.cut(), started))
        return copies


def _recover(disk, cut_at, started):
    with disk.mounted() as root:
        home, video = root / "home", root / "video.mp4"
        assert lucid(home, "recover")[0] == 0
        code, verdict = lucid(home, "verify", "last")
        times = [started]
        if lucid(home, "extract", "last", "--out", video)[0] == 0 and video.stat().st_size:
            with av.open(video) as movie:
                for frame in [*movie.decode(video=0)][-3:]:
                    times.append(read_clock(frame.to_ndarray(format="gray").tobytes(), WIDTH, HEIGHT) or 0)
        is_torn = any(home.glob("journals/*/*.damaged"))
    return {
        "verdict": [code, verdict["faults"], verdict["complete"]],
        "lost_ms": cut_at - max(times),
        "is_torn": is_torn,
    }


def cut_recordings(directory, kind, cuts):
    """Cut the power while someone types, and return what is recovered after each cut."""
    chance, results = random.Random(1), []
    while left := int(cuts) - len(results):
        with (disk := LoopDisk.create(directory, kind)).mounted():
            copies = trio.run(_record_and_cut, disk, min(left, CUTS_PER_RECORDING), chance)
        results += [_recover(*copy) for copy in copies]
    return results


def in_namespace(scenario, directory, *arguments):
    """Run a scenario with mounts, a network and processes that end with it, and return its result."""
    command = python_command(__name__, f"{scenario.__module__}:{scenario.__name__}", directory, *arguments)
    variables = os.environ | {"PATH": f"{os.environ['PATH']}:/usr/sbin"}
    output = subprocess.check_output(
        ["unshare", "--mount", "--net", "--pid", "--kill-child", "--mount-proc", *command], env=variables
    )
    return json.loads(output.splitlines()[-1])


if __name__ == "__main__":
    run("mount", "-t", "tmpfs", "images", sys.argv[2])
    run("ip", "link", "set", "lo", "up")
    print(json.dumps(resolve_name(sys.argv[1])(Path(sys.argv[2]), *sys.argv[3:])))
