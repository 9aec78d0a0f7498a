"""The sandboxed unit under a real systemd: the daemon runs, is restarted after failures, and has minimal privileges."""

import json
import pwd
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
import trio

from node.appliance.firewall import rules
from node.appliance.installed_versions import Versions
from node.appliance.unit import NAME, Reach
from node.control.client import ask
from node.exits import CommandError
from node.home.data_directory import Home
from node.tor.onion import onion_of
from node.tor.socks import DialFailedError, dial_onion
from node.transport.setup import onion_keys
from node.updates import systemd_units
from tests.system.booted import USER, SystemdContainer, booted
from tests.system.homes import typed_here
from tests.system.waiting import wait_blocking

pytestmark = pytest.mark.system

PHRASE = "canary-of-the-passphrase-7261"
TOR = "debian-tor"
HOME = Path(f"/home/{USER}/100%/$HOME")


@pytest.fixture(scope="module")
def machine() -> Iterator[SystemdContainer]:
    with tempfile.TemporaryDirectory(prefix="bt-") as folder, booted(Path(folder)) as one:
        yield one


@pytest.fixture(scope="module")
def torrc(machine: SystemdContainer) -> Iterator[str]:
    """torrc lines for a private Tor network in the container. Its first client's sockets stand in for the system
    tor's.
    """
    network = ["node.testbed.tor_network", "/run/net", "--clients", "1", "--user", str(pwd.getpwnam(TOR).pw_uid)]
    command = machine.enters("setpriv", "--regid", TOR, "--clear-groups", sys.executable, "-P", "-m", *network)
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as net:
        assert net.stdout is not None
        output = json.loads(net.stdout.readline())
        machine.run("mkdir", "-p", "/run/tor")
        for name, path in output["clients"][0].items():
            machine.run("ln", "-s", path, f"/run/tor/{name}")
        machine.run("chmod", "711", "/run/net")
        # A later consensus also lists the authority, whose descriptor no relay has yet.
        yield output["torrc"].replace("PathsNeededToBuildCircuits 0.67", "PathsNeededToBuildCircuits 0.25")
        net.send_signal(signal.SIGTERM)


@pytest.fixture(scope="module")
def home(machine: SystemdContainer, torrc: str) -> Path:
    """A user's data directory with an encrypted vault, joined to its own network over Tor."""
    for file in (Path("/run/phrase"), Path(f"/home/{USER}/phrase")):
        _write(machine, file, PHRASE + "\n")
    onion = f"/onion3/{onion_of(bytes(32))}:4001"
    with tempfile.TemporaryDirectory() as folder:  # a command in the container would import Lucid anew
        made, network, at = Path(folder, "home"), f"{folder}/network", ("--passphrase-file", f"{folder}/phrase")
        Path(folder, "phrase").write_text(PHRASE + "\n")
        typed_here(made, "init", *at)
        typed_here(made, "network", "create", "trial", "--mode", "devnet", "--bootstrap", onion, "--out", network, *at)
        typed_here(made, "network", "join", network, *at)
        machine.run("mkdir", HOME.parent)
        machine.run("cp", "-a", made, HOME)
    _write(machine, HOME / "torrc", torrc)
    machine.run("chown", "-R", f"{USER}:{USER}", f"/home/{USER}")
    return HOME


def _write(machine: SystemdContainer, path: Path, text: str) -> None:
    command = machine.enters("sh", "-c", 'umask 077; mkdir -p "${0%/*}"; cat >"$0"', path)
    subprocess.run(command, input=text, text=True, check=True)


def _install(machine: SystemdContainer, home: Path, *settings: str) -> None:
    _write(machine, Path(f"/etc/systemd/system/{NAME}.d/log.conf"), "\n".join(["[Service]", *_LOGGED, *settings, ""]))
    machine.lucid("service", "install", "--home", home, "--passphrase-file", "/run/phrase")


_LOGGED = ("StandardOutput=append:/run/said", "StandardError=append:/run/said")


def _service_output(machine: SystemdContainer) -> str:
    return machine.run("sh", "-c", "cat /run/said 2>/dev/null || true")


def _status(machine: SystemdContainer, home: Path) -> dict[str, Any]:
    """Return the daemon's status, queried as its user, or an empty dict if it does not respond."""
    command = machine.enters("setpriv", "--reuid", USER, "--regid", USER, "--clear-groups")
    command += [sys.executable, "-P", "-m", "node", "status", "--json", "--home", str(home)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    status: dict[str, Any] = json.loads(done.stdout.splitlines()[-1]) if done.returncode == 0 else {}
    return status


def _tor_state(machine: SystemdContainer, home: Path) -> str | None:
    """Ask the daemon from outside the container, which needs no new process. Return None if it does not respond."""
    try:
        state: str | None = (ask(Path(f"/proc/{machine.pid}/root{home}"), "status")["tor"] or {}).get("state")
    except CommandError:
        return None
    return state


def _active(machine: SystemdContainer) -> bool:
    return machine.show(NAME)["ActiveState"] == "active"


def _main_pid(machine: SystemdContainer) -> str:
    """Return the daemon's PID in the container. It must not be 0, because signalling 0 would hit the sender."""
    pid = machine.show(NAME)["MainPID"]
    assert pid != "0", machine.log()
    return pid


def _replaced(machine: SystemdContainer, old: str) -> bool:
    properties = machine.show(NAME)
    return properties["ActiveState"] == "active" and properties["MainPID"] not in {"0", old}


@pytest.fixture
def confined(machine: SystemdContainer, home: Path, request: pytest.FixtureRequest) -> Path:
    """The node running as a service and connected to Tor. It is reinstalled if an earlier test changed it."""
    wanted = getattr(request, "param", "")
    if not _active(machine) or machine.run("cat", home / "config.toml") != wanted:
        _write(machine, home / "config.toml", wanted)
        machine.run("chown", f"{USER}:{USER}", home / "config.toml")
        _install(machine, home, "WatchdogSec=30")
    machine.until(lambda: _is_up(machine, home))
    return home


def _is_up(machine: SystemdContainer, home: Path) -> bool:
    """Return whether the onion service is published. While bootstrapping, make every tor retry missing descriptors."""
    state = _tor_state(machine, home)
    if state == "bootstrapping":
        machine.run("sh", "-c", "kill -HUP $(pidof tor)")  # every tor in the container: relays and clients
        time.sleep(1)  # each signal makes them reload their settings
    return state == "up"


def test_node_with_own_tor_runs_in_sandboxed_unit(machine: SystemdContainer, confined: Path) -> None:
    pid = _main_pid(machine)
    status = machine.run("cat", f"/proc/{pid}/status")
    assert re.search(r"^NoNewPrivs:\s1$", status, re.MULTILINE)
    assert re.search(r"^Seccomp:\s2$", status, re.MULTILINE)
    assert re.search(r"^CapBnd:\s0+$", status, re.MULTILINE)
    assert re.search(r"^Uid:\s64001\s", status, re.MULTILINE)
    for where in ("cmdline", "environ"):
        assert PHRASE not in machine.run("cat", f"/proc/{pid}/{where}")
    assert PHRASE not in _service_output(machine)
    tried = ("/", "/etc", "/usr", "/var", "/var/lib", "/home", "/root", "/run", "/opt", "/srv", confined)
    asked = 'for path; do if [ -w "$path" ]; then echo "$path"; fi; done'
    inside = ("nsenter", f"--target={pid}", "--mount", "setpriv", "--reuid", USER, "--regid", USER, "--clear-groups")
    # /home and /root are small private mounts that vanish with the service.
    assert machine.run(*inside, "sh", "-c", asked, "sh", *tried).split("\n") == ["/home", "/root", str(confined), ""]
    assert machine.run(*inside, "ls", "/root", "/home") == f"/home:\n{USER}\n\n/root:\n"
    made = machine.enters(
        "setpriv", "--reuid", USER, "--regid", USER, "--clear-groups", sys.executable, "-P", "-m", "node"
    )
    made += ["record", "--input", "/etc/services", "--home", str(confined), "--passphrase-file", f"/home/{USER}/phrase"]
    recorded = subprocess.run(made, capture_output=True, text=True, check=False)
    assert recorded.returncode == 0, recorded.stderr
    assert _status(machine, confined)["sessions"] == 1


def test_doctor_detects_listening_sockets_of_service(machine: SystemdContainer, confined: Path) -> None:
    """The container has its own network namespace, so the listener is not exposed to any other host."""

    def leaks() -> list[str]:
        output = machine.run("sh", "-c", '"$0" -P -m node doctor --json --home "$1" || true', sys.executable, confined)
        return re.findall(r'"code": ?"(leak\.\w+)"', output)

    assert leaks() == []
    kept = machine.run("cat", confined / "torrc")
    for torrc, expected in ((f"{kept}\nHTTPTunnelPort 0.0.0.0:9080\n", ["leak.listening"]), (kept, [])):
        _write(machine, confined / "torrc", torrc)
        machine.run("systemctl", "restart", NAME)
        machine.until(lambda expected=expected: leaks() == expected)


def test_killed_or_hung_node_is_restarted(machine: SystemdContainer, confined: Path) -> None:
    first = _main_pid(machine)
    machine.run("kill", "-KILL", first)
    machine.until(lambda: _replaced(machine, first))
    second = _main_pid(machine)
    machine.run("kill", "-STOP", second)  # it hangs without exiting, so only the watchdog can replace it
    machine.until(lambda: _replaced(machine, second))
    assert int(machine.show(NAME)["NRestarts"]) >= 2


def test_node_starts_at_boot(machine: SystemdContainer, confined: Path) -> None:
    machine.run("systemctl", "stop", NAME)
    assert json.loads(machine.lucid("service", "status", code=1))["state"] == "inactive (dead)"
    machine.run("systemctl", "stop", "multi-user.target")
    machine.run("systemctl", "start", "multi-user.target")  # simulate a boot
    machine.until(lambda: _active(machine))
    status = json.loads(machine.lucid("service", "status"))
    assert (status["active"], status["enabled"]) == (True, True)


def test_service_uninstall_keeps_data_directory(machine: SystemdContainer, confined: Path) -> None:
    assert json.loads(machine.lucid("service", "uninstall"))["removed"]
    assert json.loads(machine.lucid("service", "status", code=1))["installed"] is False
    assert machine.run("sh", "-c", 'ls /etc/credstore.encrypted; test -e "$0/vault" && echo kept', confined) == "kept\n"


SYSTEMS_TOR = '[tor]\nmode = "system"\ncontrol = "/run/tor/control"\n'


@pytest.mark.parametrize("confined", [SYSTEMS_TOR], indirect=True)
def test_node_using_system_tor_has_only_loopback(machine: SystemdContainer, confined: Path) -> None:
    interfaces = machine.run("cat", f"/proc/{_main_pid(machine)}/net/dev").splitlines()[2:]
    assert [line.split(":")[0].strip() for line in interfaces] == ["lo"]
    own, outer = (machine.run("readlink", f"/proc/{pid}/ns/net") for pid in (_main_pid(machine), "1"))
    assert own != outer
    tor = _status(machine, confined)["tor"]
    assert (tor["state"], tor["onions"]) == ("up", 1)
    root = Path(f"/proc/{machine.pid}/root")
    onion = onion_of(onion_keys(Home(root / confined.relative_to("/"))).current)

    async def dial() -> bool:
        await trio.aclose_forcefully(await dial_onion(root / "run/net/client0/socks", onion, 4001, "member"))
        return True

    wait_blocking("dial", lambda: trio.run(dial), not_ready=(DialFailedError,), pause_s=1)
    machine.until(lambda: _status(machine, confined)["tor"]["reachable"])


_TRIED = """
import errno, os, socket, sys
for case in sys.argv[1:]:
    uid, kind, place = case.split()
    if os.fork():
        os.wait()
        continue
    os.setgroups([])
    os.setuid(int(uid))
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM if kind == "udp" else socket.SOCK_STREAM) as tried:
        try:
            tried.setblocking(kind != "begun")
            tried.connect((place, 4001))
            tried.send(b"x")
            tried.recv(1)
        except OSError as error:
            print(errno.errorcode[error.errno], flush=True)
    os._exit(0)
"""
"""Nothing listens on the port, so ECONNREFUSED from the other host shows that a packet got through."""


@contextmanager
def _other_machine(machine: SystemdContainer) -> Iterator[None]:
    """Run a second host at 10.0.0.2, connected by a veth pair."""
    at_home = ["nsenter", f"--target={machine.pid}", "--net"]
    with subprocess.Popen(
        [*at_home, "unshare", "--net", "sh", "-c", "echo up; exec cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as far:
        assert far.stdout is not None
        assert far.stdout.readline() == b"up\n"
        for where, commands in (
            (
                at_home,
                (
                    f"link add near type veth peer name far netns {far.pid}; address add 10.0.0.1/24 dev near; "
                    "link set near up"
                ),
            ),
            (["nsenter", f"--target={far.pid}", "--net"], "address add 10.0.0.2/24 dev far; link set far up"),
        ):
            subprocess.run([*where, "ip", "-batch", "-"], input=commands.replace("; ", "\n"), text=True, check=True)
        yield
        far.terminate()


def _load(machine: SystemdContainer, text: str) -> None:
    subprocess.run(machine.enters("nft", "-f", "-"), input=text, text=True, check=True)


def _firewall_finding(machine: SystemdContainer, home: Path) -> str:
    """Return the result of doctor's firewall check, run as the node's user."""
    asked = "import sys; from node.appliance.firewall import *; print(*check_loaded(Home(Path(sys.argv[1]))))"
    user = ("setpriv", "--reuid", USER, "--regid", USER, "--clear-groups")
    return machine.run(*user, sys.executable, "-P", "-c", asked, home).strip()


@pytest.mark.parametrize("confined", [SYSTEMS_TOR], indirect=True)
def test_firewall_blocks_node_traffic_except_through_tor(machine: SystemdContainer, confined: Path) -> None:
    """The traffic goes to a directly connected host. Existing firewall rules must be preserved."""
    tor, near, far = machine.run("id", "-u", "debian-tor").strip(), "127.0.0.1", "10.0.0.2"

    def tried(*cases: str) -> list[str]:
        return machine.run(sys.executable, "-P", "-c", _TRIED, *cases).split()

    with _other_machine(machine):
        machine.run("nft", "add table inet theirs; add chain inet theirs kept")
        answered = tried(f"{tor} tcp {far}", f"{tor} udp {far}", f"64001 tcp {near}", f"64001 udp {near}")
        assert answered == ["ECONNREFUSED"] * 4
        assert _firewall_finding(machine, confined) == ""
        assert tried(f"64001 udp {far}", f"64001 begun {far}") == ["EPERM", "EINPROGRESS"]
        counted = machine.run("nft", "list", "chain", "inet", "lucid_node", "node").splitlines()[-3]
        assert int(counted.split()[2]) >= 2  # TCP retransmits after a second
        machine.run("nft", "delete", "table", "inet", "lucid_node")
        assert "systemctl restart lucid-firewall" in _firewall_finding(machine, confined)
        machine.run("systemctl", "restart", "lucid-firewall")
        assert tried(f"64001 udp {far}") == ["EPERM"]
        _load(machine, rules(64001, Reach.INTERNET))
        # the node's own tor needs TCP
        assert tried(f"64001 tcp {far}", f"64001 udp {far}") == ["ECONNREFUSED", "EPERM"]
        machine.lucid("service", "uninstall")
        assert machine.run("nft", "list", "ruleset") == "table inet theirs {\n\tchain kept {\n\t}\n}\n"


_SWITCHED = """
from pathlib import Path
from node.appliance import service
from node.updates.health_check import *
ServedNode(dict, Versions(Path("/run"))).restart()
print(watch_service(service.state, dict, 0, 1, time.monotonic, lambda _seconds: time.sleep(0.1)) or "well")
"""


def test_health_check_ignores_earlier_crashes_and_queued_start(
    machine: SystemdContainer,
) -> None:
    units = Path("/etc/systemd/system")
    machine.lucid("service", "uninstall")
    _write(machine, units / "slow.service", "[Service]\nType=oneshot\nExecStart=sleep 1\n")
    crashes = "[Service]\nRestart=on-failure\nRestartSec=5\nExecStartPre=test -e /run/good\nExecStart=sleep 600\n"
    _write(machine, units / NAME, f"[Unit]\nWants=slow.service\nAfter=slow.service\n{crashes}")
    machine.run("systemctl", "add-wants", "multi-user.target", NAME)  # systemd unloads a unit that no other unit wants
    assert "exited unexpectedly" in machine.run(sys.executable, "-P", "-c", _SWITCHED)
    machine.until(
        lambda: (properties := machine.show(NAME))["NRestarts"] != "0" and properties["SubState"] == "auto-restart"
    )
    machine.run("touch", "/run/good")
    assert machine.run(sys.executable, "-P", "-c", _SWITCHED) == "well\n"
    machine.lucid("service", "uninstall")


def test_sandboxed_updater_has_itself_started_with_its_timer(machine: SystemdContainer) -> None:
    """A stand-in for the updater leaves a switch unfinished in its first run, and settles it in its second."""
    root, folder = Path(f"/proc/{machine.pid}/root"), Path("/var/lib/updater")
    program, runs = root / "var/lib/updater/proven/bin/lucid-node", root / "var/lib/updater/runs"
    program.parent.mkdir(parents=True)
    program.write_text(
        f"#!{sys.executable}\n"
        "from node.updates.systemd_units import run_at_boot\n"
        f"with open('{folder}/runs', 'a') as runs:\n"
        "    run_at_boot(runs.tell() == 0)\n"
        "    runs.write('x')\n"
    )
    program.chmod(0o755)
    # The real updater is in /opt, but this checkout may be in /tmp, which the sandbox hides.
    checkout = f"PrivateTmp=yes\nBindReadOnlyPaths={Path(__file__).parents[2]} {sys.prefix}"
    for name, text in systemd_units.units(Versions(folder), Home(folder), None, 1).items():
        unit = text.replace("OnBootSec=5min", "").replace("PrivateTmp=yes", checkout)
        (root / "etc/systemd/system" / name).write_text(unit)
    machine.run("systemctl", "daemon-reload")
    machine.run("systemctl", "enable", "lucid-update.timer")
    machine.run("systemctl", "start", "lucid-update.service")
    for _boot in range(2):
        machine.run("systemctl", "start", "lucid-update.timer")
        machine.until(lambda: not machine.show("lucid-update.service").get("Job"))
        machine.run("systemctl", "stop", "lucid-update.timer")
        assert (runs.read_text(), machine.show("lucid-update.timer")["UnitFileState"]) == ("xx", "enabled")
