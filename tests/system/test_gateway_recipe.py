"""The guide's recipe for RDP, VNC and SSH, against FreeRDP's server, Xvnc and OpenSSH on loopback."""

import json
import os
import re
import shutil
import signal
import sys
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio

from node.access.desktops.sandbox import desktop_files
from node.access.devices import load_record
from node.virtual_desktops.x_server import virtual_display, x_server
from pipeline.child import child
from tests.node.access.application_guest import ENTER, RESTART, visiting
from tests.node.access.machine import PASSWORD, alerts, logged, new_home
from tests.node.access.visits import processes_with, verified
from tests.reservations import free_port
from tests.system.enclosed import _hand_over
from tests.system.homes import typed
from tests.system.manual import recipe
from tests.system.waiting import awaited
from tests.system.windows import FREERDP

pytestmark = [pytest.mark.system, pytest.mark.long]

COMMANDS = recipe("docs/reference/desktops.md", "A Windows PC, a Mac or a server", __file__)
RDP, VNC, SSH = ["\n".join(COMMANDS[:3]), COMMANDS[3]], COMMANDS[4:6], COMMANDS[6:]
SECRET = "Xq7-pass"
SHORTCUTS = (["k", "Return", "ca"], ["k", "Control_R", ""], ["k", "d", "m"], ["k", "F8", ""], ["k", "F4", "a"])
"""They leave full screen, show the desktop, open the VNC viewer's menu and close a window, unless turned off."""


class Gateway:
    """A machine with one device, whose client connects to a port at which the connections are counted."""

    def __init__(self, folder):
        self.folder, self.home = folder, new_home(folder / "home")
        self.connections = 0
        self.typed = folder / "typed"
        self.variables = {
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            "HOME": str(folder),
            "LUCID_HOME": str(self.home.path),
            "HOST": "127.0.0.1",
        }

    async def shell(self, command, typing=""):
        done = await trio.run_process(
            ["bash", "-ec", command],
            stdin=typing.encode(),
            capture_stdout=True,
            cwd=self.folder,
            env=os.environ | self.variables,
        )
        return done.stdout.decode()

    @asynccontextmanager
    async def listening(self, serve):
        async def count(stream):
            self.connections += 1
            await serve(stream)

        listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
        self.variables["PORT"] = str(listeners[0].socket.getsockname()[1])
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.serve_listeners, count, listeners)
            yield
            nursery.cancel_scope.cancel()

    async def follow(self, commands, password=SECRET):
        """Run the commands of the recipe."""
        (self.folder / "sign-in").write_text(PASSWORD)
        (self.folder / "sign-in").chmod(0o600)
        printed = await self.shell(f"{commands[0]} --password-file sign-in")
        record = load_record(self.home)
        (device,) = record.devices
        self.added = SimpleNamespace(link=record.link(device))
        self.files = desktop_files(self.home, device.id) / "home"
        assert str(self.files) in printed
        self.variables["DEVICE_HOME"] = str(self.files)
        for command in commands[1:]:
            await self.shell(command, f"{password}\n")

    def has_received(self, line):
        return self.typed.exists() and line in self.typed.read_text().splitlines()

    async def check_visit(self, title, program, text, logons=1):
        async with visiting(self.home, self.added) as visitor:
            await visitor.has_focus_on(title)

            async def is_connected():  # FreeRDP 3 opens its window before it forwards input
                await visitor.click(200, 200)
                await visitor.act(["t", "hello"], ENTER)
                await trio.sleep(0.5)
                return self.has_received("hello")

            await awaited("logon", is_connected)
            windows = await visitor.run("xprop", "-root", "_NET_CLIENT_LIST")
            # After Enter, "~." would close an SSH client's connection.
            await visitor.act(*SHORTCUTS, ENTER, ["t", "~."], ENTER, ["t", text], ENTER)
            await awaited("typed text", lambda: self.has_received(text))
            assert await visitor.run("xprop", "-root", "_NET_CLIENT_LIST") == windows
            await awaited("picture of the target", lambda: shows_red(visitor))
            assert visitor.lost_keys()["total"] == 0
            assert not processes_with(SECRET)
            shown = await visitor.run("xwininfo", "-root", "-tree") + repr(visitor.guest.seen)
        assert self.connections == logons
        verdict = await verified(self.home, visitor.guest.session)
        assert "this desktop offered only one application" in verdict
        assert f"“{program}”" not in verdict
        listed = json.dumps([await typed(self.home.path, "access"), alerts(self.home), logged(self.home)])
        assert SECRET not in shown + verdict + listed
        assert SECRET.encode() not in self.home.access.read_bytes()
        assert not [*self.files.with_name("transfers").iterdir()]

    async def check_refusal(self, complaint):
        async with visiting(self.home, self.added) as visitor:
            await visitor.sees(RESTART)
            await visitor.act(["t", "still typing"], ENTER)
            await visitor.click(600, 400)
            await trio.sleep(3)  # time in which a restart could go wrong
        assert re.search(complaint, (self.files / "log").read_text())
        assert self.connections == 1
        assert not self.has_received("still typing")


@pytest.fixture
def gateway(tmp_path):
    return Gateway(tmp_path)


async def shows_red(visitor):
    """Return whether the guest's desktop shows the colour of the target's terminal."""
    program = "from PIL import ImageGrab; print(*ImageGrab.grab().getpixel((400, 300))[:3])"
    red, green, blue = map(int, (await visitor.run(sys.executable, "-c", program)).split())
    return red > 200 and green + blue < 60


def terminal(gateway, display):
    xterm = ["xterm", "-display", display, "-bg", "red", "-geometry", "100x40+0+0"]
    return child(["env", "LC_ALL=C.UTF-8", *xterm, "-e", "tee", str(gateway.typed)])


@asynccontextmanager
async def rdp_target(gateway):
    version = "" if shutil.which("freerdp-shadow-cli") else "3"
    fingerprint = await gateway.shell(
        f"winpr-hash{version} -u ann -p {SECRET} -f sam >sam; mkdir -p freerdp/shadow; cd freerdp/shadow;"
        "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=target -keyout shadow.key -out shadow.crt 2>/dev/null;"
        "openssl x509 -in shadow.crt -noout -fingerprint -sha256"
    )
    gateway.variables["FINGERPRINT"] = fingerprint.partition("=")[2].strip().lower()
    port = free_port()
    async with virtual_display(1280, 720) as display:
        await gateway.shell(f"setxkbmap -display {display} de")
        server = ["env", f"DISPLAY={display}", f"XDG_CONFIG_HOME={gateway.folder}", f"freerdp-shadow-cli{version}"]
        server += ["/bind-address:127.0.0.1", f"/port:{port}", "/sec:nla", f"/sam-file:{gateway.folder}/sam"]
        async with terminal(gateway, display), child(server), forwarded(gateway, port):
            yield


@asynccontextmanager
async def vnc_target(gateway):
    await gateway.shell("tigervncpasswd -f >vnc", SECRET)
    port = free_port()
    server = ["Xvnc", "-localhost", "-rfbport", str(port), "-SecurityTypes", "VncAuth"]
    async with (
        x_server([*server, "-rfbauth", f"{gateway.folder}/vnc"], "tigervnc-standalone-server") as display,
        terminal(gateway, display),
        forwarded(gateway, port),
    ):
        yield


@asynccontextmanager
async def forwarded(gateway, port):
    await awaited("listening server", lambda: gateway.shell(f"ss -Hltn sport = {port}"))
    async with gateway.listening(lambda stream: _hand_over(("127.0.0.1", port), stream)):
        yield


@asynccontextmanager
async def ssh_target(gateway):
    """Serve each connection with an sshd in namespaces of its own, in which only the account ann exists."""
    folder = gateway.folder
    await gateway.shell("ssh-keygen -qt ed25519 -N '' -f host")
    gateway.variables["HOST_KEY"] = (folder / "host.pub").read_text().strip()
    (folder / "passwd").write_text(f"ann:*:1000:1000::{folder}:/bin/sh\n")
    (folder / "group").write_text("ann:x:1000:\n")
    (folder / "sshd.conf").write_text(
        f"HostKey {folder}/host\nAuthorizedKeysFile {folder}/authorized\nStrictModes no\n"
        "ForceCommand printf '\\033]11;red\\007'; tee typed\n"
    )
    server = ["bwrap", "--die-with-parent", "--unshare-all", "--unshare-user", "--uid", "1000", "--gid", "1000"]
    server += ["--ro-bind", "/", "/", "--dev", "/dev", "--bind", str(folder), str(folder)]
    server += ["--ro-bind", f"{folder}/passwd", "/etc/passwd", "--ro-bind", f"{folder}/group", "/etc/group"]
    server += [shutil.which("sshd") or "/usr/sbin/sshd", "-i", "-e", "-f", f"{folder}/sshd.conf"]

    async def serve(stream):
        command = ["sh", "-c", 'exec "$@" <&1', "sh", *server]
        async with child(command, stdout=stream.socket.fileno(), stderr=2, ending=signal.SIGTERM) as sshd:
            await sshd.wait()

    async with gateway.listening(serve):
        yield


async def test_rdp_delivers_text_and_keeps_the_password(gateway):
    async with rdp_target(gateway):
        await gateway.follow(RDP)
        await gateway.check_visit("FreeRDP", FREERDP, "Grüße, zy @ € é ^ <|> {}", logons=2)


async def test_rdp_tries_a_wrong_password_once(gateway):
    async with rdp_target(gateway):
        await gateway.follow(RDP, "outdated")
        await gateway.check_refusal("ERRCONNECT")
    assert f"{FREERDP} has failed" in dict(alerts(gateway.home))["ApplicationFailed"]


async def test_rdp_refuses_another_certificate(gateway):
    async with rdp_target(gateway):
        gateway.variables["FINGERPRINT"] = ":".join(["00"] * 32)
        await gateway.follow(RDP)
        await gateway.check_refusal("certificate not trusted")


async def test_vnc_delivers_text_and_keeps_the_password(gateway):
    async with vnc_target(gateway):
        await gateway.follow(VNC)
        await gateway.check_visit("TigerVNC", "xtigervncviewer", "Grüße, Привет")


async def test_vnc_tries_a_wrong_password_once(gateway):
    async with vnc_target(gateway):
        await gateway.follow(VNC, "outdated")
        await gateway.check_refusal("Authentication fail")


async def test_ssh_delivers_text(gateway):
    async with ssh_target(gateway):
        await gateway.follow(SSH)
        shutil.copy(gateway.files / "key.pub", gateway.folder / "authorized")
        await gateway.check_visit("ssh", "xterm", "Grüße, Привет")


async def test_ssh_tries_a_wrong_key_once(gateway):
    async with ssh_target(gateway):
        await gateway.follow(SSH)
        await gateway.check_refusal("Permission denied")


async def test_ssh_refuses_another_host_key(gateway):
    async with ssh_target(gateway):
        gateway.variables["HOST_KEY"] = await gateway.shell("ssh-keygen -qt ed25519 -N '' -f other; cat other.pub")
        await gateway.follow(SSH)
        shutil.copy(gateway.files / "key.pub", gateway.folder / "authorized")
        await gateway.check_refusal("Host key verification failed")
