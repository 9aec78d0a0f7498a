"""A server under real systemd, set up by the recipes of the manual, and its visitors."""

import json
import re
import shlex
import subprocess
import sys
from contextlib import ExitStack, asynccontextmanager, suppress
from itertools import permutations
from pathlib import Path

import pytest
import trio

from node.appliance.access_units import ACCESS
from node.runtime.nursery import bare_nursery
from node.testbed.tor_browser import PREFERENCES
from node.tor.control import UNKNOWN_RELAY, TorCommandError, open_control
from tests.system.booted import ROOT, USER, booted
from tests.system.link_guest import LIVE, TorWindow
from tests.system.manual import recipe
from tests.system.waiting import awaited
from tests.windowed import REAL_FOCUS, windowed

GUIDE = "docs/guide/06-unattended-access.md"
OWN_MACHINE = recipe(GUIDE, "Your own machine", str(ROOT / "tests/system/test_unattended_boot.py"))

HOME = f"/home/{USER}/.lucid"
PHRASE = f"/home/{USER}/phrase"
AS_OWNER = ("setpriv", "--reuid", USER, "--regid", USER, "--clear-groups", "env", f"HOME=/home/{USER}")
OWN_TEMPORARY_FILES = f"""
checkout={shlex.quote(str(ROOT))}
mkdir /run/checkout && mount --bind "$checkout" /run/checkout
for folder in /tmp /var/log /var/mail; do mount -t tmpfs tmpfs $folder; done
mkdir -p "$checkout" && mount --bind /run/checkout "$checkout"
mkdir -m 1777 /tmp/.X11-unix
"""
"""Keeps X sockets and the logs of adduser off the host. The checkout may be below /tmp."""
PREPARE = f"""
mkdir /etc/systemd/system/{ACCESS}.d
printf '[Service]\\nStandardOutput=append:/var/log/access\\n' >/etc/systemd/system/{ACCESS}.d/log.conf
umask 077
mkdir {HOME} && printf %s "$1" >{HOME}/torrc && echo 'correct horse battery' >{PHRASE}
chown -R {USER}: /home/{USER}
"""
OWNERS_SHELL = f"""
export HOME=/home/{USER} PATH={shlex.quote(str(Path(sys.executable).parent))}:$PATH
sudo() {{
    case $1 in
        apt-get) shift 2; dpkg -s "$@" >/dev/null ;;
        adduser) "$@" --disabled-password --gecos '' ;;
        *) env HOME=/root PATH=/usr/sbin:/usr/bin "$@" --passphrase-file {PHRASE} ;;
    esac
}}
"""
"""The container cannot download packages, and has no terminal for questions."""


class Server:
    """A machine whose owner is an ordinary user."""

    def __init__(self, folder, stack):
        self._folder, self._stack = folder, stack
        self._boot(None)

    def _boot(self, disk):
        options = {"own_network": False, "disk": disk, "setup": OWN_TEMPORARY_FILES}
        self.container = self._stack.enter_context(booted(self._folder, **options))

    def reboot(self):
        """Cut the power, and boot from the same disk."""
        self.container.save_disk(self._folder / "disk")
        self._stack.close()
        self._boot(self._folder / "disk")

    def path(self, name):
        return Path(f"/proc/{self.container.pid}/root{name}")

    async def run(self, *command, check=True):
        done = await trio.run_process(
            self.container.enters(*command), capture_stdout=True, stderr=subprocess.STDOUT, check=False
        )
        assert not (check and done.returncode), done.stdout.decode()
        return done.stdout.decode()

    async def lucid(self, *words, check=True):
        output = await self.run(*AS_OWNER, sys.executable, "-P", "-m", "node", *words, "--json", check=check)
        return json.loads(output.splitlines()[-1])

    async def follow_recipe(self, lines):
        """Run commands of the manual. Return the link and the second factor."""
        output = await self.run("sh", "-euc", "\n".join([OWNERS_SHELL, *lines]))
        assert f"Unattended access runs as {USER}, now and after each boot." in output
        return re.search(r"http://\S+", output)[0], re.search(r"shown only now: (\S+)", output)[1]

    async def published(self):
        async def is_published():
            await trio.sleep(2)
            return (await self.lucid("access"))["published"]

        await awaited("published address", is_published)

    async def findings(self):
        findings = (await self.lucid("doctor", "--passphrase-file", PHRASE, check=False))["findings"]
        return {one["code"] for one in findings if one["check"] == "unattended access"} - {"access.unreported"}

    async def sealed(self, count):
        """Wait until there are this many sessions and all are complete, then verify them."""

        async def all_sealed():
            await trio.sleep(1)
            rows = (await self.lucid("sessions"))["sessions"]
            return [row.get("complete") for row in rows] == [True] * count and rows

        for row in await awaited(f"{count} sealed sessions", all_sealed):
            await self.lucid("verify", row["session"])


@pytest.fixture
def server(tmp_path, private_tor):
    with ExitStack() as stack:
        made = Server(tmp_path, stack)
        made.container.run("sh", "-euc", PREPARE, "sh", private_tor.torrc)
        yield made
        print(made.container.run("sh", "-c", f"cat /var/log/access {HOME}/crash.txt || true"), made.container.log())
        assert not made.path(f"{HOME}/crash.txt").exists()


class Visitor(TorWindow):
    async def enter(self, text):
        await self.xdotool("type", text)
        await self.xdotool("key", "Return")

    async def sign_in(self, link, factor):
        """Open a bookmark, and type the second factor. `factor` may be a function, for a code that expires."""

        async def has_loaded():
            await self.page.show("about:blank")
            try:
                await self.page.show(link)
            except RuntimeError:  # the browser's tor may still have the descriptor from before a restart
                await trio.sleep(1)
                return False
            return True

        await self.page.run("try { sessionStorage.clear() } catch {}")  # as in a new tab, which resumes no visit
        await awaited("sign-in page", has_loaded)
        await self.until("!$('sign-in').hidden")
        await self.click("#factor")
        await self.enter(factor() if callable(factor) else factor)

    async def shell(self, line, output):
        """Type a command into the desktop's terminal, and return what it prints. `output` is ~/out there."""
        await self.until(LIVE)
        output.unlink(missing_ok=True)

        async def has_run():
            await self.click("canvas")
            await self.enter(f"{{ {line}; }} >~/new 2>&1; mv ~/new ~/out")
            await trio.sleep(2)
            return output.exists()

        await awaited(f"output of {line}", has_run)
        return output.read_text()

    async def is_told(self, words):
        await self.until(f"document.body.innerText.toLowerCase().includes({json.dumps(words)})")


@asynccontextmanager
async def tor_browser(private_tor):
    settings = PREFERENCES | REAL_FOCUS | {"network.proxy.socks": f"file://{private_tor.socks[0]}"}
    async with windowed("firefox", settings | {"dom.disable_beforeunload": True}) as window, bare_nursery() as nursery:
        nursery.start_soon(_keep_relays_busy, private_tor)
        yield Visitor(window.page, window.display)
        nursery.cancel_scope.cancel()


async def _keep_relays_busy(private_tor):
    """Send cells over every link between the relays and to the guest's tor, as other users do on the public network.

    If several circuits end at the same instant, a relay sends only the first DESTROY cell on each link. The others wait
    for the link's next cell. In an idle network, the guest's tor would never learn that the owner's has stopped, and
    would send every request into a dead circuit. Source: tor, circuitmux_append_destroy_cell.
    """
    relays = dict(file.read_text().split() for file in private_tor.folder.glob("*/fingerprint"))
    async with open_control(private_tor.controls[0]) as control:
        while True:
            circuits = []
            for link in permutations(relays.values(), 2):
                try:
                    circuits.append(await control.begin_circuit(link))
                except TorCommandError as error:
                    # The network's first consensus may omit the authority.
                    if error.code != UNKNOWN_RELAY or relays["authority"] not in link:
                        raise
            assert circuits
            await trio.sleep(3)
            for circuit in circuits:
                with suppress(TorCommandError):  # it has closed in the meantime
                    await control.close_circuit(circuit)


LOGIND = """
pwconv  # PAM refuses an account without a shadow entry
cd /lib/systemd/system
cp dbus.socket dbus.service user.slice user-runtime-dir@.service user@.service /run/units
printf '[Service]\\nBusName=org.freedesktop.login1\\nExecStart=/lib/systemd/systemd-logind\\n' \\
    >/run/units/systemd-logind.service
systemctl daemon-reload
systemctl start dbus.service
systemctl start systemd-logind.service
"""
BOB = """
useradd --create-home --shell /bin/bash bob
echo 'bob:a password' | chpasswd
echo 'bob hard nproc 200' >>/etc/security/limits.conf
echo 'LC_PAPER=C.UTF-8' >>/etc/default/locale
echo 'export FROM_PROFILE=yes' >>~bob/.profile
"""


@pytest.fixture
def offline_server(tmp_path):
    with ExitStack() as stack:
        made = Server(tmp_path, stack)
        made.container.run("sh", "-euc", PREPARE + LOGIND + BOB, "sh", "DisableNetwork 1\n")
        yield made
        print(made.container.run("sh", "-c", f"cat /var/log/access {HOME}/crash.txt || true"), made.container.log())
        assert not made.path(f"{HOME}/crash.txt").exists()
