"""`./lucid drill`: plays through the failures of an unattended node's life in a few minutes.

The node is installed from a Debian package, updated over Tor, rolled back from a bad release, loses its disk, and is
restored from its backup. Its owner gets an alert over Tor for each event.

The node runs in a container with systemd (systemd_container.py), whose network has only a private Tor network. Every
step uses the same commands as a user.

The releases are this checkout under other version numbers, signed like real ones. Nothing is downloaded: each installed
dependency is repacked into a wheel from its files (PEP 427, PEP 376).
"""

import argparse
import json
import os
import platform
import re
import secrets
import shlex
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import ExitStack, asynccontextmanager, suppress
from functools import partial
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, SimpleHTTPRequestHandler, ThreadingHTTPServer
from importlib.metadata import distribution
from pathlib import Path
from typing import Any, Final
from zipfile import ZipFile, ZipInfo

import trio

from node.alerts.channels import WebhookAlert
from node.appliance.installed_versions import DEFAULT_DIRECTORY, UpdateState, Versions
from node.appliance.release_info import Release, RolloutStage, Wheelhouse, platform_of
from node.appliance.unit import NAME
from node.control.client import ask
from node.exits import DONE, CheckFailedError, CommandError, UnavailableError
from node.health.calls import STATUS, DaemonStatus
from node.runtime import entrypoint
from node.testbed.systemd_container import ROOT, USER, ContainerUnavailableError, SystemdContainer, boot_container
from node.testbed.tor_network import NoTorNetworkError, tor_network
from node.text.console import Console, clock, size
from node.tor.control import TorControl, open_control
from node.updates import build, debian, systemd_units
from node.updates.tuf_repository import KEYS, ReleaseRepository, signer
from pipeline.clock import wall_ms
from pipeline.programs import enter, python_command
from pipeline.session import cause

FOLDER: Final = ROOT / ".run" / "drill"
HOME: Final = f"/home/{USER}/.lucid"
RELEASES: Final = "/run/releases"
DISK: Final = "/run/disk"
BACKUP: Final = f"{DISK}/backup"
"""A second disk of the container, which survives the disk failure."""
PHRASE, SAMPLE, PLAYED, FILE = (f"{DISK}/{name}" for name in ("phrase", "recorded", "played", "drill.network"))
SAMPLE_BYTES: Final = 3_000_000
WELL_S: Final = 5
"""The health check period of an update. A real node uses a minute."""
MINOR: Final = debian.local_python()
_CAN_REPACK: Final = f"3.{sys.version_info.minor}" == MINOR
"""Whether the libraries of this environment fit the package, so that none has to be downloaded."""
WITHIN: Final = "--within"
_UPDATER: Final = f"{systemd_units.NAME}.service"
_OWNER: Final = ("setpriv", "--reuid", USER, "--regid", USER, "--clear-groups")
_OF_THE_OWNER: Final = f"""
mkdir -p {BACKUP}
(umask 077 && echo "$1" >{PHRASE})
head -c "$2" /dev/urandom >{SAMPLE}
chown -R {USER}:{USER} {DISK}
"""
_OVER_USR: Final = """
for place in usr opt; do
    mkdir -p /run/over/$place /run/work/$place
    mount -t overlay overlay -o lowerdir=/$place,upperdir=/run/over/$place,workdir=/run/work/$place /$place
done
"""
_CRASHES: Final = b'raise RuntimeError("this release is bad, for the drill")\n'


def build_wheels(checkout: Path, into: Path) -> list[Path]:
    """Build Lucid's wheel, then one for each dependency in requirements.lock. Raises UnavailableError or UsageError."""
    made = [build.own_wheel(checkout, into)]
    if not _CAN_REPACK:
        return [*made, *debian.dependency_wheels(checkout, MINOR, platform.machine())]
    for pin in build.pins(checkout / "requirements.lock", MINOR):
        name, _, version = pin.partition("==")
        made.append(into / f"{name.replace('-', '_')}-{version}-py3-none-any.whl")
        with ZipFile(made[-1], "w") as archive:
            for file in distribution(name).files or ():
                if ".." not in file.parts and "__pycache__" not in file.parts:
                    archive.write(file.locate(), str(file))
    return made


def copy_as_version(wheel: Path, version: str, *, crashes: bool = False) -> Path:
    """Copy Lucid's wheel under another version, optionally with a daemon that crashes on start."""
    made = wheel.with_name(f"lucid_node-{version}-py3-none-any.whl")
    with ZipFile(wheel) as source, ZipFile(made, "w") as archive:
        for item in source.infolist():
            data = _CRASHES if crashes and item.filename == "node/daemon/wiring.py" else source.read(item)
            name = re.sub(r"^lucid_node-[^/]+\.dist-info", f"lucid_node-{version}.dist-info", item.filename)
            archive.writestr(ZipInfo(name), re.sub(rb"(?m)^Version: .*$", f"Version: {version}".encode(), data))
    return made


class DrillPublisher:
    """A release repository together with all of its signing keys."""

    def __init__(self, folder: Path) -> None:
        self.folder = ReleaseRepository(folder)
        people = {role: [signer(os.urandom(32)) for _ in range(count)] for role, (count, _) in KEYS.items()}
        online = signer(os.urandom(32))
        self._signers = [*(signer for each in people.values() for signer in each), online]
        self.folder.create(
            {role: [signer.public_key for signer in each] for role, each in people.items()}, online.public_key
        )
        self.folder.sign(self._signers)
        self.root = folder / "metadata" / "1.root.json"

    def publish(self, version: str, own: Path, packages: Sequence[Path]) -> None:
        """Publish a release that every node installs at once. The dependencies are uploaded with the first release."""
        first = [] if self.folder.releases() else packages
        now = wall_ms()
        house = Wheelhouse(platform_of(MINOR, platform.machine()), tuple(file.name for file in (own, *packages)))
        made = Release(version, now, now, (RolloutStage(0, 100),), (house,))
        self.folder.list_releases(lambda known: (made, *known), [own, *first])
        self.folder.sign(self._signers)


class UpkeepDrill:
    """The steps of `./lucid drill`, which installs, updates, destroys and restores one node in a container."""

    def __init__(
        self,
        machine: SystemdContainer,
        torrc: str,
        receiver: str,
        alerts: list[WebhookAlert],
        console: Console,
        began: float,
    ) -> None:
        self._machine = machine
        self._torrc = torrc
        self._console = console
        self._receiver = receiver
        self._alerts = alerts
        self._began = began
        self.took = dict[str, float]()

    def run_command(self, *words: str, root: bool = False, code: int = DONE) -> dict[str, Any]:
        """Run lucid-node in the container, as the owner or as root, and return its result."""
        self._console.say(f"             {'#' if root else '$'} lucid-node {shlex.join(words)}")
        command = [*(() if root else _OWNER), "/usr/bin/lucid-node", *words, "--home", HOME, "--json"]
        answer: dict[str, Any] = json.loads(self._machine.run(*command, code=code).splitlines()[-1])
        return answer

    def done(self, step: str, sentence: str) -> None:
        """Print a completed step with its time."""
        self.took[step] = round(time.monotonic() - self._began, 1)
        self._console.say(f"{self.took[step]:>7.1f} s  {sentence}")

    def wait_for_tor(self) -> DaemonStatus:
        """Wait until the node is connected to Tor, and return its status."""
        home = Path(f"/proc/{self._machine.pid}/root{HOME}")

        def is_up() -> bool:
            with suppress(CommandError, OSError):
                tor = ask(home, STATUS)["tor"]
                return tor is not None and tor["state"] == "up"
            return False

        self._machine.until(is_up)
        return ask(home, STATUS)

    def install(self, package: Path) -> str:
        """Install the package, create a node with its own network, start the service, and return a new session's ID."""
        self._machine.run("sh", "-euc", _OVER_USR)
        self._machine.run("sh", "-euc", 'dpkg -i "$1" >/run/dpkg 2>&1 || { cat /run/dpkg; exit 1; }', "sh", package)
        self._machine.run("sh", "-euc", _OF_THE_OWNER, "sh", secrets.token_hex(16), str(SAMPLE_BYTES))
        self.done("installed_s", f"{package.name} is installed with dpkg in a container with systemd.")
        self.run_command("init", "--passphrase-file", PHRASE)
        self._write("torrc", self._torrc)
        self._write("config.toml", f'[alerts]\ndesktop = false\nwebhook = "{self._receiver}"\n')
        self.run_command("network", "create", "drill", "--mode", "devnet", "--out", FILE, "--passphrase-file", PHRASE)
        self.run_command("network", "join", FILE)
        self.run_command("service", "install", "--passphrase-file", PHRASE, root=True)
        self.wait_for_tor()
        self.done("running_s", "The service is running, and the node is connected to Tor.")
        made = self.run_command("record", "--input", SAMPLE, "--passphrase-file", PHRASE)
        self.run_command("backup", "--to", BACKUP, "--chunks", "--chain", "--passphrase-file", PHRASE)
        self.done("backed_up_s", f"A recording of {size(SAMPLE_BYTES)} is sealed and backed up to another disk.")
        return str(made["session"])

    def mount_releases(self, directory: Path) -> str:
        """Return a path at which the service can read a directory. It cannot see a checkout below /tmp."""
        self._machine.run("mount", "--mkdir", "--bind", directory, RELEASES)
        return RELEASES

    def follow(self, source: str, root: Path) -> None:
        """Turn on updates from a source, which installs its newest release."""
        self.run_command("update", "follow", source, "--root", str(root), "--health-period", f"{WELL_S}s", root=True)
        self.wait_for_tor()

    def check_for_updates(self) -> dict[str, Any]:
        """Run the hourly update check now, and return the update status."""
        # blocks until the service ends; the running version shows any failure
        self._machine.run("systemctl", "start", _UPDATER)
        return self.run_command("update", "status")

    def update_with_crash(self) -> tuple[dict[str, Any], bool]:
        """Run the update check, and kill the updater while it switches versions.

        Return the update status, and whether the updater was still running when it was to be killed.
        """
        known = self._state().history
        self._machine.run("systemctl", "--no-block", "start", _UPDATER)
        self._machine.until(lambda: self._state().trial or self._state().history != known)
        pid = self._machine.show(_UPDATER)["MainPID"]
        killed = pid != "0" and self._machine.run("sh", "-c", 'kill -KILL "$1" && echo yes || true', "sh", pid) != ""
        self._machine.until(lambda: not self._state().trial)
        self._machine.until(lambda: self._machine.show(_UPDATER)["ActiveState"] in {"inactive", "failed"})
        return self.run_command("update", "status"), killed

    def lose(self) -> None:
        """Simulate a disk failure: kill the node and delete its data directory."""
        self._machine.run("systemctl", "kill", "--signal=KILL", NAME)
        self._machine.run("systemctl", "stop", NAME)
        self._machine.run("rm", "-rf", HOME)

    def restore(self, session: str) -> DaemonStatus:
        """Restore the data directory from the backup, start the service, check the recording, and return the status."""
        opened = ("--passphrase-file", PHRASE)
        self.run_command("backup", "restore", HOME, "--from", BACKUP, "--replace-original", *opened)
        self._machine.run("systemctl", "start", NAME)
        status = self.wait_for_tor()
        self.run_command("verify", session)
        self.run_command("play", session, "--out", PLAYED, *opened)
        self._machine.run("cmp", SAMPLE, PLAYED)
        return status

    def expect(self, status: Mapping[str, Any], version: str) -> None:
        """Raise CheckFailedError unless the expected version is running."""
        main = self._machine.show(NAME)["MainPID"]
        if status["running"] != version or f"/versions/{version}/" not in self._machine.run(
            "cat", f"/proc/{main}/cmdline"
        ):
            raise CheckFailedError(
                f"version {status['running']} is running instead of {version}: {status['history'] or status['trouble']}"
            )

    def wait_for_alerts(self, *names: str) -> None:
        """Wait until the owner's webhook receiver has these alerts."""
        self._machine.until(lambda: set(names) <= {alert["labels"]["alertname"] for alert in self._alerts})

    def remove(self) -> None:
        """Remove the package with dpkg. Raises CheckFailedError if any files remain."""
        self._machine.run("sh", "-euc", "dpkg -r lucid-node >/run/dpkg 2>&1 || { cat /run/dpkg; exit 1; }")
        if left := self._machine.run("sh", "-c", "ls -d /usr/lib/lucid-node /usr/bin/lucid-* 2>/dev/null || true"):
            raise CheckFailedError(f"removing the package left {left}")

    def end(self, versions: Mapping[str, str]) -> int:
        """Print the alerts that the owner received and the result; return the exit code."""
        self._console.say("The owner received these alerts over Tor:")
        for alert in self._alerts:
            self._console.say(f"           {alert['labels']['alertname']}: {alert['annotations']['summary']}")
        took = time.monotonic() - self._began
        self._console.say(f"The node survived every failure, in {clock(took)}.")
        self._console.result({**versions, **self.took, "alerts": self._alerts})
        return DONE

    def _state(self) -> UpdateState:
        return Versions(Path(f"/proc/{self._machine.pid}/root{DEFAULT_DIRECTORY}")).state()

    def _write(self, name: str, text: str) -> None:
        """Write a file in the data directory, as its owner."""
        self._machine.run(*_OWNER, "sh", "-euc", 'printf %s "$1" >"$2"', "sh", text, f"{HOME}/{name}")


class _Alerts(BaseHTTPRequestHandler):
    """The owner's webhook receiver, for Alertmanager's format."""

    def __init__(self, taken: list[WebhookAlert], *rest: Any) -> None:
        self._taken = taken
        super().__init__(*rest)

    def do_POST(self) -> None:
        """Accept alerts."""
        payload = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self._taken += payload["alerts"]
        self.send_response(HTTPStatus.OK)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        """Suppress the request log."""


class _Releases(SimpleHTTPRequestHandler):
    """Serves the release repository."""

    def log_message(self, *_: object) -> None:
        """Suppress the request log."""


@asynccontextmanager
async def _onions(control: TorControl, *handlers: Callable[..., BaseHTTPRequestHandler]) -> AsyncIterator[list[str]]:
    """Serve each handler as an onion service, and yield their URLs."""
    with ExitStack() as until:
        onions = []
        for handler in handlers:
            server = until.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), handler))
            threading.Thread(target=server.serve_forever, daemon=True).start()
            until.callback(server.shutdown)
            onions.append(
                f"http://{await control.add_onion(os.urandom(32), {80: ('127.0.0.1', server.server_port)})}.onion"
            )
        yield onions


def _releases(checkout: Path, folder: Path) -> tuple[DrillPublisher, list[Path], Path]:
    """Create a release repository, and return it with this checkout's wheels and Debian package."""
    wheels = folder / "wheels"
    wheels.mkdir()
    publisher = DrillPublisher(folder / "releases")
    made = build_wheels(checkout, wheels)
    version = build.version_of(checkout)
    compiled = Path(sys.prefix) / "lib"
    return publisher, made, debian.package(version, MINOR, platform.machine(), made, folder, compiled)


async def _drill(folder: Path, console: Console) -> int:
    version = build.version_of(ROOT)
    began = time.monotonic()
    major, minor = version.split(".")[:2]
    good, bad = (f"{major}.{int(minor) + more}" for more in (1, 2))
    console.say(
        f"Building a Debian package of {version} and starting a private Tor network. Nothing leaves this machine."
    )
    async with tor_network(folder / "tor") as net:
        made = await trio.to_thread.run_sync(_releases, ROOT, folder)
        alerts = list[WebhookAlert]()
        client = await net.client(0)
        async with open_control(client.control) as control:
            served = partial(_Releases, directory=str(made[0].folder.path))
            async with _onions(control, served, partial(_Alerts, alerts)) as (releases, receiver):

                def run() -> int:
                    with boot_container(folder, own_network=False) as machine:
                        drill = UpkeepDrill(machine, net.torrc, receiver, alerts, console, began)
                        return _play(drill, *made, releases, good, bad)

                return await trio.to_thread.run_sync(run, abandon_on_cancel=True)  # Ctrl-C also ends the container


def _play(
    drill: UpkeepDrill,
    publisher: DrillPublisher,
    wheels: list[Path],
    package: Path,
    releases: str,
    good: str,
    bad: str,
) -> int:
    """Run all steps in order and return the exit code."""
    own, *packages = wheels
    session = drill.install(package)
    publisher.publish(build.version_of(ROOT), own, packages)
    drill.follow(drill.mount_releases(publisher.folder.path), publisher.root)
    drill.follow(releases, publisher.root)
    drill.done(
        "follows_s", "Automatic updates are on: the first release came from a directory, and later ones come over Tor."
    )

    began = time.monotonic()
    publisher.publish(good, copy_as_version(own, good), packages)
    status, killed = drill.update_with_crash()
    drill.expect(status, good)
    drill.took["release_to_running_s"] = round(time.monotonic() - began, 1)
    drill.done(
        "updated_s",
        f"{good} was published and was running {drill.took['release_to_running_s']:.0f} s later."
        + " The updater was killed during the update." * killed,
    )
    publisher.publish(bad, copy_as_version(own, bad, crashes=True), packages)
    drill.expect(drill.check_for_updates(), good)
    drill.done("rolled_back_s", f"{bad} crashed on start, and the node rolled back to {good} automatically.")

    node = drill.wait_for_tor()["node"]
    drill.wait_for_alerts("ReleaseRuns", "ReleaseFailed")
    drill.lose()
    drill.done("lost_s", "The disk with the node's data directory has failed.")
    if drill.restore(session)["node"] != node:
        raise CheckFailedError("the restored node has a different ID")
    drill.done(
        "restored_s",
        "The same node is restored from its backup. The recording verifies and is identical to the original.",
    )
    drill.wait_for_alerts("HomeRestored")
    drill.remove()
    return drill.end({"first": build.version_of(ROOT), "good": good, "bad": bad})


def main() -> int:
    """Run `./lucid drill`."""
    options = argparse.ArgumentParser(prog="./lucid drill", description=__doc__)
    options.add_argument("--json", action="store_true", help="print the result as one JSON object on the last line")
    options.add_argument(WITHIN, action="store_true", help=argparse.SUPPRESS)
    args = options.parse_args()
    console = Console(as_json=args.json)

    def run() -> int:
        if os.geteuid() != 0:
            raise ContainerUnavailableError("only root can start one; repeat the command with sudo")
        if not Path(f"/usr/bin/python{MINOR}").exists():
            raise UnavailableError(f"a Debian package needs Debian's own Python: apt-get install python{MINOR}")
        if not getattr(args, WITHIN.strip("-")):
            if subprocess.run(["unshare", "--net", "true"], capture_output=True, check=False).returncode:
                raise ContainerUnavailableError("namespaces are not permitted here, as in most containers")
            if not _CAN_REPACK:
                console.say(f"Fetching the libraries for Debian's Python {MINOR} …")
                debian.dependency_wheels(ROOT, MINOR, platform.machine())
            # Use a network namespace with only loopback, so that no fault can reach the outside.
            inside = 'ip link set lo up; exec "$@"'
            again = python_command("node.testbed.drill", WITHIN, *sys.argv[1:])
            os.execvp("unshare", ["unshare", "--net", "--", "sh", "-euc", inside, "sh", *again])  # noqa: S606
        shutil.rmtree(FOLDER, ignore_errors=True)
        FOLDER.mkdir(parents=True, mode=0o700)
        try:
            return trio.run(_drill, FOLDER, console)
        except NoTorNetworkError as error:
            raise UnavailableError(f"the private Tor network did not start: {error}") from error
        except BaseExceptionGroup as errors:
            raise cause(errors) from errors

    return entrypoint.run(run, lambda error: console.warn(str(error)))


if __name__ == "__main__":
    enter(main)
