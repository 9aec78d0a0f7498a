"""A club on a private Tor network, and what its members do to get a machine into it."""

import hashlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
from contextlib import ExitStack, contextmanager
from pathlib import Path

from node.appliance.firstboot import HOME, USER
from node.appliance.service import UNIT
from tests.node.tor.conftest import private_network
from tests.system.waiting import COMMAND_POLL_S, wait_blocking
from tests.system.whole_machine.qemu import PATIENCE_S, Machine

LUCID = (sys.executable, "-P", "-m", "node")
NOBODY = 65534
CARD = "/boot/firmware"


class Club:
    """Two members outside the machine: the `founder`, and a `caller` whom nobody can dial."""

    def __init__(self, folder, tor, stack):
        self.folder, self.tor, self._stack = folder, tor, stack
        self.network = folder / "club.network"
        settings = ["--mode", "devnet", "--set", "slot_s=20", "--replicas-gb", "0", "--out", self.network]
        self._start("founder", "network", "create", "club", *settings)
        self.network.chmod(0o644)
        self._start("caller", "network", "join", self.network, "--replicas-gb", "0")
        (folder / "caller" / "onion.socket").unlink()

    def _start(self, member, *joining):
        self.command(member, "init", "--insecure-plaintext-keys")
        (self.folder / member / "torrc").write_text(self.tor.torrc)
        self.command(member, *joining)
        with (self.folder / f"{member}.log").open("wb") as log:
            command = ["setpriv", "--pdeathsig", "TERM", *LUCID, "run", "--home", self.folder / member]
            daemon = subprocess.Popen(command, stdout=log, stderr=log)
        self._stack.callback(daemon.wait)
        self._stack.callback(daemon.terminate)
        self.until(member, ["status"], lambda status: status["tor"]["state"] == "up")

    def command(self, member, *words, may_fail=False):
        command = [*LUCID, *words, "--home", self.folder / member, "--json"]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        assert may_fail or not done.returncode, done.stdout + done.stderr
        return json.loads(done.stdout.splitlines()[-1]) | {"exit": done.returncode}

    def until(self, member, words, holds):
        """Repeat a member's command until its result is as wanted."""
        wait_blocking(
            f"result of {words}",
            lambda: holds(self.command(member, *words, may_fail=True)),
            PATIENCE_S,
            (KeyError, TypeError),
            pause_s=5 * COMMAND_POLL_S,
        )

    def flash(self, base, package, *options):
        """Make a card from a base image as an ordinary user, with the command of the manual."""
        (desk := self.folder / "desk").mkdir()
        for file in (base / "base.img.xz", package):
            os.chmod(shutil.copy(file, desk), 0o644)
        os.chown(desk, NOBODY, NOBODY)
        with (desk / "base.img.xz").open("rb") as file:
            sha256 = hashlib.file_digest(file, "sha256").hexdigest()
        words = ["image", "seed", "lucid.img", "--base", "base.img.xz", "--sha256", sha256, "--package", package.name]
        words += ["--network", self.network, "--quota-gb", "1", "--time-zone", "Europe/Berlin", *options]
        user = ["setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups", "env", f"HOME={desk}"]
        subprocess.run([*user, *LUCID, *words], cwd=desk, check=True)
        return desk / "lucid.img"

    def machine(self, base, card, *, kvm=False):
        return self._stack.enter_context(Machine(self.folder, base, card, self.tor, kvm=kvm))

    def set_up(self, machine):
        """Take the recovery kit off a machine that boots for the first time, and wait until its node is on Tor."""
        kit = machine.until(f"ls -d {CARD}/lucid-recovery-*").strip()
        machine.run(f"install -o {USER} -g {USER} -m 600 /run/credentials/@system/torrc {HOME}/torrc")
        patience = f"[Service]\\nTimeoutStartSec={PATIENCE_S}\\nWatchdogSec={PATIENCE_S}\\n"  # for emulation
        machine.run(f"mkdir {UNIT}.d; printf '{patience}' >{UNIT}.d/slow.conf")
        machine.run(f"mv {kit} /srv/kit; cp /srv/kit/lucid-receipt-* {CARD}")
        machine.until("journalctl -u lucid-setup | grep 'This Lucid node runs'")
        wait_for_tor(machine)

    def wait_until_dialled(self, machine):
        """Wait until the caller gets an answer from a machine. It can only have dialled."""
        node = machine.command("status")["node"]
        self.until("caller", ["network", "ping", node, "--count", "1"], lambda ping: ping["exit"] == 0)


def wait_for_tor(machine):
    machine.until(f"lucid-node status --home {HOME} | grep '^tor  *up'")


@contextmanager
def open_club():
    with tempfile.TemporaryDirectory(prefix="wm") as name, private_network() as tor, ExitStack() as stack:
        os.chmod(name, 0o711)
        yield Club(Path(name), tor, stack)
