"""A throw-away container with systemd as PID 1, in new namespaces and on overlays of /etc, /home and /var/lib.

The host is not modified: writes go to a tmpfs, the cgroup is new, and the network is a private loopback or the
caller's. journald does not run in the container, so units log to files.
"""

import os
import shutil
import signal
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from time import monotonic, sleep
from typing import Final

from node.exits import UnavailableError
from pipeline.programs import python_command

ROOT: Final = Path(__file__).parents[2]
SYSTEMD: Final = Path("/lib/systemd/systemd")
USER: Final = "lucid-test"
PATIENCE_S: Final = 120
_BOOT: Final = f"""
set -eu
echo $$ >"$1/cgroup.procs"
exec setpriv --pdeathsig KILL -- unshare $2 --cgroup --ipc --mount --uts --pid --fork \\
    --mount-proc --kill-child sh -eu -c '
mount --make-rprivate /
umount -R /sys/fs/cgroup
mount -t cgroup2 none /sys/fs/cgroup
mount -t tmpfs -o mode=755 tmpfs /run
mkdir -p /run/over /run/systemd /run/units
[ -z "$1" ] || tar --xattrs --xattrs-include="*" --numeric-owner -xpf "$1" -C /run/over
for name in etc home var/lib; do
    mkdir -p /run/over/$name /run/work/$name
    mount -t overlay overlay -o lowerdir=/$name,upperdir=/run/over/$name,workdir=/run/work/$name /$name
done
if [ -z "$1" ]; then
    rm -rf /etc/systemd/system && mkdir -p /etc/systemd/system
    echo "{USER}:x:64001:64001::/home/{USER}:/bin/sh" >>/etc/passwd
    echo "{USER}:x:64001:" >>/etc/group
    mkdir -p /home/{USER} && chown 64001:64001 /home/{USER}
fi
eval "$2"
ip link set lo up
for target in sysinit basic multi-user network time-sync shutdown umount final exit; do
    printf "[Unit]\\nDefaultDependencies=no\\n" >/run/units/$target.target
done
mount --make-rshared /  # credentials are mounted in one namespace and seen in another
export container=lucid SYSTEMD_UNIT_PATH=/etc/systemd/system:/run/units SYSTEMD_LOG_TARGET=console
exec {SYSTEMD} --system --unit=multi-user.target --show-status=no
' sh "$3" "$4"
"""


class ContainerUnavailableError(UnavailableError):
    """The host cannot run the container."""

    def __init__(self, why: str) -> None:
        super().__init__(f"cannot start a systemd container: {why}")


class SystemdContainer:
    """A running container. `pid` is its first process as the host sees it. Commands start in the checkout."""

    def __init__(self, pid: int, log: Path) -> None:
        self.pid = pid
        self._log = log

    def enters(self, *command: str | Path) -> list[str]:
        """Return the command line that runs a command in the container."""
        return ["nsenter", f"--target={self.pid}", "--all", f"--wdns={ROOT}", "--", *map(str, command)]

    def run(self, *command: str | Path, code: int = 0) -> str:
        """Run a command in the container and return its output. Raises UnavailableError for an unexpected exit code."""
        done = subprocess.run(
            self.enters(*command), capture_output=True, text=True, check=False, timeout=5 * PATIENCE_S
        )
        if done.returncode != code:
            words = " ".join(map(str, command))
            raise UnavailableError(
                f"`{words}` exited with code {done.returncode}: {done.stdout}{done.stderr}{self.log()}"
            )
        return done.stdout

    def lucid(self, *words: str | Path, code: int = 0) -> str:
        """Run lucid-node in the container and return its last line of output."""
        output = self.run(*python_command("node", *words, "--json"), code=code)
        return output.splitlines()[-1]

    def show(self, unit: str) -> dict[str, str]:
        """Return the properties of a systemd unit in the container, from `systemctl show`."""
        output = self.run("systemctl", "show", unit)
        return dict(line.partition("=")[::2] for line in output.splitlines())

    def until(self, holds: Callable[[], object]) -> None:
        """Wait for a condition. Raises UnavailableError after a timeout that is generous even on a busy machine."""
        end = monotonic() + 3 * PATIENCE_S
        while not holds():
            if monotonic() > end:
                raise UnavailableError(f"timed out waiting for a condition in the systemd container: {self.log()}")
            sleep(0.2)

    def save_disk(self, file: Path) -> None:
        """Store the changes to /etc and /home, so that another container can boot with them."""
        changes = f"/proc/{self.pid}/root/run/over"
        done = subprocess.run(["tar", "--xattrs", "-cf", file, "-C", changes, "."], capture_output=True, check=False)
        if done.returncode > 1:  # 1 means that a file was being written, as it may be at a power cut
            raise UnavailableError(f"cannot save the container's disk: {done.stderr.decode(errors='replace')}")

    def log(self) -> str:
        """Return the end of systemd's console output, for error messages."""
        return self._log.read_text(errors="replace", encoding="utf-8")[-4000:]


def _unified() -> Path | None:
    for line in Path("/proc/self/mounts").read_text(encoding="utf-8").splitlines():
        _, where, kind, *_ = line.split()
        if kind == "cgroup2":
            return Path(where)
    return None


@contextmanager
def boot_container(
    folder: Path, *, own_network: bool = True, disk: Path | None = None, setup: str = ""
) -> Iterator[SystemdContainer]:
    """Run a container during the block, logging its console in a directory. Raises ContainerUnavailableError.

    `disk` is a file from `save_disk`. `setup` is a shell script that runs in the container before systemd.
    """
    groups = _unified()
    if os.geteuid() != 0 or groups is None or not SYSTEMD.exists() or shutil.which("nsenter") is None:
        raise ContainerUnavailableError("it requires root, cgroup2, systemd and util-linux")
    group = groups / f"lucid-test-{os.getpid()}"
    log = folder / "console"
    group.mkdir()
    try:
        with log.open("wb") as out:
            shell = subprocess.Popen(
                ["sh", "-c", _BOOT, "boot", group, "--net" if own_network else "", disk or "", setup],
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=out,
            )
        try:
            yield _wait_for_boot(shell, log)
        finally:
            shell.send_signal(signal.SIGKILL)  # --kill-child then kills PID 1, and with it every other process
            shell.wait()
    finally:
        _remove_cgroup(group)


def _wait_for_boot(shell: "subprocess.Popen[bytes]", log: Path) -> SystemdContainer:
    end = monotonic() + PATIENCE_S
    while monotonic() < end and shell.poll() is None:
        with suppress(OSError, IndexError):
            machine = SystemdContainer(
                int(Path(f"/proc/{shell.pid}/task/{shell.pid}/children").read_text(encoding="utf-8").split()[0]), log
            )
            command = machine.enters("systemctl", "is-active", "multi-user.target")
            if subprocess.run(command, capture_output=True, check=False).returncode == 0:
                return machine
        sleep(0.1)
    raise ContainerUnavailableError(
        f"systemd did not start in its namespaces: {log.read_text(errors='replace', encoding='utf-8')[-500:]}"
    )


def _remove_cgroup(group: Path) -> None:
    """Remove the cgroup as soon as its last process has exited."""
    end = monotonic() + PATIENCE_S
    while group.exists():
        for path, _, _ in os.walk(group, topdown=False):
            with suppress(OSError):
                os.rmdir(path)
        if monotonic() > end:
            return
        sleep(0.05)
