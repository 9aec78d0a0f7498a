"""A minimal Debian in a chroot, in which Lucid is installed as on a new machine."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from node.home.data_directory import Home
from tests.costs import ROOT

NEEDS_ROOT = pytest.mark.skipif(os.geteuid() != 0, reason="installing into a chroot needs root")


def run(*command, **options) -> str:
    done = subprocess.run(command, capture_output=True, text=True, check=False, stdin=subprocess.DEVNULL, **options)
    assert done.returncode == 0, f"{command}\n{done.stdout[-3000:]}{done.stderr[-3000:]}"
    return done.stdout


class Debian:
    """A minimal Debian in a directory, with the user ann."""

    def __init__(self, suite: str, root: Path) -> None:
        kept = ROOT / ".run" / "debian" / f"{suite}.tar"
        if not kept.exists():
            kept.parent.mkdir(exist_ok=True)
            options = "--variant=minbase", "--mode=root", "--dpkgopt=force-unsafe-io"
            run("unshare", "--mount", "mmdebstrap", *options, suite, kept.with_name("partial.tar"))
            kept.with_name("partial.tar").rename(kept)
        root.mkdir(mode=0o755)
        run("tar", "-xf", kept, "-C", root)
        self.root = root
        self.home = Home(root / "home/ann/.lucid")
        self.run("useradd -m ann && apt-get update")

    def command(self, script: str, user: str = "root") -> list[str]:
        """Return the command that runs a script there. Whatever it leaves running ends with it."""
        environment = ["env", "-i", "PATH=/usr/sbin:/usr/bin", "DEBIAN_FRONTEND=noninteractive", "HOME=/home/ann"]
        enter = 'mount --rbind /dev "$0/dev" && mount -t proc proc "$0/proc" && exec chroot "$@"'
        chroot = [f"--userspec={user}:{user}", str(self.root), *environment, "sh", "-ec", script]
        return ["unshare", "--mount", "--pid", "--kill-child", "sh", "-c", enter, str(self.root), *chroot]

    def run(self, script: str, user: str = "root") -> str:
        return run(*self.command(script, user))

    def install(self, package: Path) -> str:
        """Install a package, and return what apt printed and the programs that are running afterwards."""
        shutil.copy(package, self.root / "tmp/lucid.deb")
        (self.root / "tmp/lucid.deb").chmod(0o644)
        (self.root / "etc/tor").mkdir(exist_ok=True)
        if not (self.root / "etc/tor/torrc").exists():  # should its service start, it must not reach the real network
            (self.root / "etc/tor/torrc").write_text("DisableNetwork 1\nSocksPort 0\n")
        options = "-y --no-install-recommends -o Dpkg::Options::=--force-confold"
        return self.run(f"apt-get install {options} /tmp/lucid.deb; sed 's/^/running: /' /proc/[0-9]*/comm")
