"""Each `doctor` finding is triggered by its real cause, and a healthy setup has no findings."""

import json
import os
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from node.alerts.findings import Check
from node.appliance import service
from node.commands.getting_started import doctor
from node.health import check_exposure, check_network, check_system
from node.health import check_home as at_home
from node.health import doctor as examination
from node.home.data_directory import Home
from node.tor.onion import onion_of
from tests.node.command_line import Typed

pytestmark = pytest.mark.component

ONION = f"/onion3/{onion_of(bytes(32))}:4001"


def codes(check: Check, home: Path) -> dict[str, bool]:
    """Run a check and return its finding codes, each with whether it stops the node."""
    return {one.code: one.stops for one in check(Home(home))}


@pytest.fixture
def joined(home: Path, typed: Typed, tmp_path: Path) -> Path:
    """A data directory that has joined a public network over Tor."""
    made = ("network", "create", "trial", "--mode", "sandbox", "--bootstrap", ONION, "--out", tmp_path / "trial")
    assert typed(*made)[0] == 0
    assert typed("network", "join", tmp_path / "trial")[0] == 0
    return home


@pytest.fixture
def on_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[..., None]:
    """A function that makes the given stub programs the only ones on PATH. Each prints a fixed text."""

    def put(**programs: str) -> None:
        folder = tmp_path / "bin"
        folder.mkdir(exist_ok=True)
        for name, text in programs.items():
            (folder / name).write_text(f"#!/bin/sh\necho '{text}'\n")
            (folder / name).chmod(0o755)
        monkeypatch.setenv("PATH", str(folder))

    return put


@pytest.fixture
def listening(tmp_path: Path) -> Iterator[Callable[[Path, bytes], None]]:
    """A function that listens on a Unix socket, like tor or the daemon, and sends each client one fixed response."""
    opened: list[socket.socket] = []

    def listen(path: Path, answer: bytes) -> None:
        listener = socket.socket(socket.AF_UNIX)
        listener.bind(str(path))
        listener.listen()
        opened.append(listener)

        def serve() -> None:
            while True:
                try:
                    connection, _ = listener.accept()
                except OSError:
                    return
                opened.append(connection)
                if answer:
                    with connection, suppress(OSError):  # a liveness probe disconnects at once
                        connection.recv(4096)
                        connection.sendall(answer)

        threading.Thread(target=serve, daemon=True).start()

    yield listen
    for one in opened:
        one.close()


def test_healthy_data_directory_passes_and_invalid_settings_fail(joined: Path, typed: Typed) -> None:
    _, result, _ = typed("doctor")
    about_home = {"home and settings", "permissions", "network", "libraries", "Python"}
    assert about_home <= set(result["checked"])
    assert [one for one in result["findings"] if one["check"] in about_home] == []
    (joined / "config.toml").write_text("[record]\nfps = 900\n")
    code, result, _ = typed("doctor")
    assert (code, result["ok"]) == (1, False)
    assert {"home.invalid"} == {one["code"] for one in result["findings"] if one["check"] == "home and settings"}


@pytest.mark.parametrize("is_file", [False, True])
def test_data_directory_that_does_not_exist_is_no_failing_disk(tmp_path: Path, is_file: bool) -> None:
    if is_file:
        (tmp_path / "none").touch()
    diagnosis = examination.run_checks(Home(tmp_path / "none"), examination.machine_checks())
    found = {one.code for _, findings in diagnosis for one in findings}
    assert "home.invalid" in found
    assert found.isdisjoint({"file.unreadable", "file.damaged", "disk.failing"})


def test_warnings_alone_exit_0(joined: Path, typed: Typed, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(doctor, "_checks", lambda *_: {"key vault": at_home.vault, "tor": lambda _home: iter(())})
    code, result, _ = typed("doctor")
    assert (code, result["ok"], [one["code"] for one in result["findings"]]) == (0, True, ["vault.plaintext"])


def test_data_directory_and_vault_findings(home: Path, tmp_path: Path) -> None:
    assert codes(check_exposure.permissions, home) == {}
    home.chmod(0o755)
    assert codes(check_exposure.permissions, home) == {"home.open": False}
    home.chmod(0o700)
    (home / "vault").chmod(0o644)
    assert codes(check_exposure.permissions, home) == {"file.open": False}
    (home / "vault").write_bytes(b"nonsense")
    assert codes(at_home.vault, home) == {"vault.damaged": True}
    (home / "vault").unlink()
    assert codes(at_home.vault, home) == {"vault.missing": True}
    assert codes(at_home.folder, home) == {}
    home.rename(tmp_path / "a home")
    assert codes(at_home.folder, tmp_path / "a home") == {}
    assert codes(at_home.folder, home) == {"home.invalid": True}


@pytest.mark.extended
@pytest.mark.skipif(os.geteuid() != 0, reason="only root gives files away")
def test_file_owned_by_another_user_is_reported(home: Path) -> None:
    os.chown(home / "vault", 65534, 65534)
    assert codes(check_exposure.permissions, home) == {"file.foreign": True}


def test_missing_restore_test_is_reported(recorded: str, home: Path) -> None:
    del recorded
    assert codes(at_home.check_restore_test, home) == {"drill.due": False}


def test_network_membership_findings(home: Path, typed: Typed, request: pytest.FixtureRequest) -> None:
    assert codes(check_network.membership, home) == {}
    request.getfixturevalue("joined")
    assert codes(check_network.membership, home) == {}
    text = (home / "network").read_text()
    (home / "network").write_text(text[:-9] + ("A" if text[-9] != "A" else "B") + text[-8:])
    assert codes(check_network.membership, home) == {"network.invalid": True}


def test_managed_tor_findings(joined: Path, on_path: Callable[..., None]) -> None:
    on_path()
    assert codes(check_network.tor, joined) == {"tor.missing": True}
    on_path(tor="Tor version 0.4.8.10.")
    assert codes(check_network.tor, joined) == {"tor.old": True}
    (joined / "config.toml").write_text("[tor]\nallow_outdated = true\n")
    assert codes(check_network.tor, joined) == {}
    on_path(tor="Tor version 0.4.9.11.")
    (joined / "config.toml").write_text("")
    assert codes(check_network.tor, joined) == {}


def test_old_tor_is_a_warning_without_a_network(home: Path, on_path: Callable[..., None]) -> None:
    on_path(tor="Tor version 0.4.8.10.")
    assert codes(check_network.tor, home) == {"tor.old": False}


def test_hanging_tor_and_missing_bridge_transport_are_reported(
    joined: Path, on_path: Callable[..., None], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(check_network, "ANSWER_S", 0.2)
    on_path(tor="'; while :; do :; done; echo '")
    assert codes(check_network.tor, joined) == {"tor.frozen": True}
    on_path(tor="Tor version 0.4.9.11.")
    (joined / "config.toml").write_text('[tor]\nbridges = "obfs4 192.0.2.7:443 cert=a"\n')
    (finding,) = check_network.tor(Home(joined))
    assert (finding.code, finding.message.endswith("apt-get install obfs4proxy")) == ("tor.bridges", True)


def test_system_tor_findings(
    joined: Path, tmp_path: Path, listening: Callable[[Path, bytes], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    control, socks = tmp_path / "control", tmp_path / "socks"
    (joined / "config.toml").write_text(f'[tor]\nmode = "system"\ncontrol = "{control}"\nsocks = "{socks}"\n')
    assert codes(check_network.tor, joined) == {"tor.control": True}
    (joined / "config.toml").write_text(f'[tor]\nmode = "system"\ncontrol = "/{"c" * 108}"\n')
    assert codes(check_network.tor, joined) == {"tor.control": True}
    (joined / "config.toml").write_text(f'[tor]\nmode = "system"\ncontrol = "{control}"\nsocks = "{socks}"\n')
    said = b'250-PROTOCOLINFO 1\r\n250-AUTH METHODS=NULL\r\n250-VERSION Tor="0.4.8.10"\r\n250 OK\r\n'
    with monkeypatch.context() as patched:
        patched.setattr(check_network, "ANSWER_S", 0.2)
        listening(control, b"")
        assert codes(check_network.tor, joined) == {"tor.socks": True, "tor.frozen": True}
    control.unlink()
    listening(control, said)
    assert codes(check_network.tor, joined) == {"tor.socks": True, "tor.old": True, "tor.open": False}
    listening(socks, b"")
    (joined / "torrc").write_text("UseBridges 1\nBridge 192.0.2.7:443\n")  # bridges still lead to the public network
    assert codes(check_network.tor, joined) == {"tor.old": True, "tor.open": False}
    (joined / "torrc").write_text("DirAuthority a 127.0.0.1:1 F\n")  # a private network accepts that version
    assert codes(check_network.tor, joined) == {"tor.open": False}


def test_absent_or_unresponsive_daemon_is_reported(
    home: Path, listening: Callable[[Path, bytes], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    assert codes(examination.check_daemon, home) == {"daemon.absent": False}
    monkeypatch.setattr(examination, "PATIENCE_S", 0.2)
    listening(home / "control", b"")
    assert codes(examination.check_daemon, home) == {"daemon.frozen": True}


def test_degraded_tor_is_reported_with_the_daemons_reason(home: Path, listening: Callable[[Path, bytes], None]) -> None:
    tor = {"state": "degraded", "reason": "this machine's clock is 9000 s off"}
    status = {"result": {"tor": tor, "peers": ["ab" * 32], "pending": ["store.replicas_gb"]}}  # for both calls
    listening(home / "control", json.dumps(status).encode() + b"\n")
    finding, other, waiting = examination.check_daemon(Home(home))
    assert (finding.code, "9000 s off" in finding.message) == ("tor.degraded", True)
    assert other.code == "daemon.outdated", "this status names no release"
    assert (waiting.code, "store.replicas_gb" in waiting.message) == ("daemon.settings", True)


LEAKING = """
import os, socket, subprocess
subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
subprocess.run(["ip", "address", "add", "192.0.2.1/32", "dev", "lo"], check=True)
from node.health.check_exposure import leaks
def found(): return sorted(one.code for one in leaks(os.getpid()))
one = socket.create_server(("127.0.0.1", 0)); two = socket.socket(socket.AF_UNIX)
six = socket.create_server(("::1", 0), family=socket.AF_INET6)
own = socket.create_connection(one.getsockname())
print(found())
far = socket.create_server(("192.0.2.1", 0)); out = socket.create_connection(far.getsockname())
print(found())
six.close(); six = socket.create_server(("::", 0), family=socket.AF_INET6); udp = socket.socket(type=socket.SOCK_DGRAM)
udp.bind(("0.0.0.0", 0))
print(found())
"""


def test_non_loopback_sockets_are_reported_as_leaks() -> None:
    """Run in a network namespace, so that the sockets cannot reach anything."""
    command = ["unshare", "--user", "--map-root-user", "--net", sys.executable, "-P", "-c", LEAKING]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode and "unshare" in done.stderr.split(":")[0]:
        pytest.skip(f"no network namespace is to be had: {done.stderr.strip()}")
    assert done.returncode == 0, done.stderr
    assert done.stdout.splitlines() == [
        "[]",
        "['leak.connection', 'leak.listening']",
        "['leak.connection', 'leak.connection', 'leak.listening', 'leak.listening']",
    ]


def test_full_disk_is_reported(tmp_path: Path) -> None:
    """Run on a 60 MB file system."""
    code = f"from node.cli import main; main(['doctor', '--json', '--home', {str(tmp_path)!r}])"
    mounted = f'mount -t tmpfs -o size=60m tmpfs {tmp_path} && exec {sys.executable} -P -c "$0"'
    command = ["unshare", "--user", "--map-root-user", "--mount", "sh", "-c", mounted, code]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if not done.stdout:
        pytest.skip(f"no mount namespace is to be had: {done.stderr.strip()}")
    stops = {one["code"]: one["stops"] for one in json.loads(done.stdout.splitlines()[-1])["findings"]}
    assert stops["disk.full"] is True


def test_exhausted_and_overcommitted_quotas_are_reported(home: Path) -> None:
    digest = "ab" * 32
    (home / "chunks" / "ab").mkdir(parents=True)
    with (home / "chunks" / "ab" / digest).open("wb") as file:
        file.truncate(1_000_000_000)  # a sparse file
    (home / "config.toml").write_text("[store]\nquota_gb = 1\nreplicas_gb = 1000000\n")
    findings = codes(check_system.disk, home)
    assert findings.keys() - {"disk.low", "disk.full"} == {"quota.full", "quota.promised"}


def test_clock_behind_the_tor_consensus_is_reported(home: Path) -> None:
    folder = home / "tor" / "data"
    folder.mkdir(parents=True)
    for ahead, expected in ((-7200, {}), (7200, {"clock.behind": True})):
        since = time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime(time.time() + ahead))
        (folder / "cached-microdesc-consensus").write_text(f"network-status-version 3\nvalid-after {since}\n")
        assert {
            code: stops for code, stops in codes(check_system.clock, home).items() if code == "clock.behind"
        } == expected


@pytest.mark.parametrize("has_chrony", [True, False])
def test_advice_on_the_clock_replaces_no_time_service(has_chrony, home, tmp_path, on_path, monkeypatch):
    monkeypatch.setattr(service, "BOOTED", tmp_path)
    monkeypatch.setattr(check_system, "_TIME_SERVICES", [tmp_path / "bin" / "chronyd"])
    on_path(timedatectl="no", **{"chronyd": ""} if has_chrony else {})
    (finding,) = check_system.clock(Home(home))
    assert ("install systemd-timesyncd" in finding.message) != has_chrony


def test_systemd_clock_and_service_findings(
    home: Path, tmp_path: Path, on_path: Callable[..., None], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(service, "BOOTED", tmp_path)
    monkeypatch.setattr(service, "UNIT", home / "config.toml")
    on_path(timedatectl="no", systemctl="ActiveState=failed")
    assert codes(check_system.clock, home) == {"clock.unsynchronised": False}
    assert codes(check_system.boot, home) == {"service.failed": True}
    on_path(timedatectl="yes", systemctl="ActiveState=active")
    assert codes(check_system.clock, home) == codes(check_system.boot, home) == {}


def test_missing_or_outdated_programs_and_libraries_are_reported(
    home: Path, on_path: Callable[..., None], monkeypatch: pytest.MonkeyPatch
) -> None:
    assert codes(check_system.packages, home) == codes(check_system.python, home) == {}
    monkeypatch.setattr(
        check_system, "requires", lambda _name: ["no-such-library>=1", "trio>=99.1", 'x>=1; extra == "dev"']
    )
    assert codes(check_system.packages, home) == {"package.missing": True, "package.old": False}
    monkeypatch.setattr(check_system, "PYTHON_MIN", (9, 1))
    assert codes(check_system.python, home) == {"python.old": True}
    on_path()
    assert codes(check_system.system_packages, home) == {"setpriv.missing": True}
    assert codes(check_system.encoder, home) == {"encoder.missing": False}
    assert {one.code for one in check_system.screen(None, Home(home))} == {"display.none"}
    assert {one.code for one in check_system.screen(":4242", Home(home))} == {"display.closed"}
