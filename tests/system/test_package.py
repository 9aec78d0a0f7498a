"""The Debian package: lintian, the README's first steps, upgrades from earlier releases, and removal. Also the wheel.

These tests download Debian's packages and the wheels, and need root for their chroot or systemd container.
"""

import json
import os
import random
import re
import shutil
import signal
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

import pytest
import trio

from node.appliance.firewall import NFT
from node.backup_destinations.registry import load_receipts
from node.files.failures import load_failures
from node.home.data_directory import Home
from node.sessions.export.proof_page import empty_page
from node.sessions.storage.replica_disk import DISK_FAILURE
from node.testbed.drill import _OVER_USR, MINOR
from node.updates.build import version_of
from node.virtual_desktops.x_server import virtual_display
from pipeline.child import child
from tests.node.alerts.receivers import receiver
from tests.node.backup.fake_s3 import fake_s3
from tests.node.tor.exits import exit_network
from tests.pipeline.authorities import serving
from tests.released.archives import PYTHON_WITH_COINCURVE
from tests.system import installed_checks as checks
from tests.system.booted import USER
from tests.system.debian import NEEDS_ROOT, Debian, run
from tests.system.homes import Homes, poll_until, typed
from tests.system.indicator import indicator
from tests.system.installation import ROOTS, Installation
from tests.system.link_guest import LIVE
from tests.system.manual import ROOT
from tests.system.servers import AS_OWNER, HOME, LOGIND, PHRASE, tor_browser
from tests.system.waiting import awaited

pytestmark = [pytest.mark.system, pytest.mark.long, pytest.mark.timeout(3600), NEEDS_ROOT]

PYTHONS = {"bookworm": "3.11", "trixie": "3.13"}
PACKAGES_MAX = 100
BUILD_RELEASED = """import sys, platform; from pathlib import Path; from node.updates.debian import built
print(built(Path.cwd(), sys.argv[1], platform.machine(), Path.cwd()))"""
THIS_SUITE = [suite for suite, python in PYTHONS.items() if python == MINOR]
"""The systemd container has the programs of this machine."""
SUDO = ("env", "HOME=/home/root", f"SUDO_USER={USER}")
DISK = "/var/lib/second-disk"
BACKUPS = "/var/lib/backup-disk/lucid"
DROP = "/var/lib/drop"
VOLUNTEERS_MACHINE = f"""{_OVER_USR}{LOGIND}
rm -f {NFT}  # from the overlay: the container shares the host's network, so it must not load a firewall
cp -r /etc/systemd/system/lucid-access.service.d /etc/systemd/system/lucid-node.service.d
mkdir {DISK} && mount -t tmpfs -o size=40g,mode=755 disk {DISK}
install -d -m 700 -o {USER} -g {USER} {DISK}/replicas
mkdir {Path(BACKUPS).parent} && mount -t tmpfs -o size=40g,mode=755 disk {Path(BACKUPS).parent}
install -d -m 700 -o {USER} -g {USER} {BACKUPS} {DROP}
"""


@pytest.fixture(scope="module", params=PYTHONS)
def suite(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest.fixture(scope="module")
def package(suite: str, tmp_path_factory: pytest.TempPathFactory) -> Path:
    out = tmp_path_factory.mktemp("dist")
    run(sys.executable, "-m", "node", "release", "build", "--python", PYTHONS[suite], "--out", out, umask=0o077)
    assert len([*out.glob("lucid_node-*.whl")]) == 1
    return next(out.glob("*.deb"))


def released_package(commit: str, python: str, folder: Path) -> Path:
    run("git", "clone", "-q", "--shared", "--no-checkout", ROOT, folder)
    run("git", "checkout", "-q", commit, cwd=folder)
    shutil.copytree(ROOT / ".run/wheels", folder / ".run/wheels")
    if (folder / "tools/manual").exists():  # pip cannot set the checkout up while it is building it
        run(folder / "lucid", "setup", "manual")
    return Path(run(PYTHON_WITH_COINCURVE, "-c", BUILD_RELEASED, python, cwd=folder).strip())


@pytest.mark.parametrize("suite", ["trixie"], indirect=True)
def test_lintian_finds_no_error(package: Path) -> None:
    run("lintian", "--fail-on", "error", package)
    contents = run("dpkg-deb", "--contents", package)
    assert "doc/lucid-node/NEWS.gz" in contents
    assert re.search(r"doc/lucid-node/html -> \.\./.*/node/manual/html", contents)


async def test_a_user_shares_and_verifies_after_installing(suite: str, package: Path, tmp_path: Path, private_tor):
    debian = Debian(suite, tmp_path / "root")
    said = debian.install(package)
    (count,) = re.findall(r"(\d+) newly installed", said)
    print(f"{suite}: {count} packages")
    assert int(count) <= PACKAGES_MAX
    assert "running: tor" not in said
    assert [*debian.root.glob("etc/systemd/system/*.wants/tor*"), *debian.root.glob("etc/rc?.d/S??tor")] == []

    manual = debian.run("lucid-node open --manual --no-browser", "ann").partition("file://")[2].strip()
    debian.run(f"test -r {manual}", "ann")
    debian.run("lucid-node init --insecure-plaintext-keys", "ann")
    debian.home.torrc.write_text(private_tor.torrc)
    out = tmp_path / "said"
    async with virtual_display(800, 600) as display:
        shutil.copy(os.environ["XAUTHORITY"], debian.root / "home/ann/.Xauthority")
        debian.run("chown -R ann /home/ann")
        share = f"DISPLAY={display} PYTHONUNBUFFERED=1 lucid-node share --link 2>&1"
        with out.open("wb") as file:
            async with child(debian.command(share, "ann"), stdout=file.fileno(), ending=signal.SIGKILL) as sharing:
                await awaited("link", lambda: "is reachable" in out.read_text())
                debian.run("lucid-node shares stop", "ann")
                assert await sharing.wait() == 0, out.read_text()
        record = f"DISPLAY={display} lucid-node record --indicator --duration 5s"
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.run_process, debian.command(record, "ann"))
            await indicator(display)
    assert debian.run("lucid-node verify last && lucid-node extract last --out ~/a.mp4", "ann").startswith("Intact")

    debian.run("apt-get purge -y lucid-node")
    assert [*debian.root.glob("usr/*/lucid*"), *debian.root.glob("usr/share/*/*lucid*")] == []
    assert debian.home.vault.exists()


def test_an_upgrade_from_0_3_0_keeps_the_recordings(suite: str, package: Path, tmp_path: Path) -> None:
    debian = Debian(suite, tmp_path / "root")
    debian.install(released_package("c0da4dcd", PYTHONS[suite], tmp_path / "released"))
    debian.run("lucid-node init --insecure-plaintext-keys && echo before | lucid-node record --input -", "ann")
    assert "restart it with `lucid-node quit`" in debian.install(package)
    assert "0.3.0" not in debian.run("lucid-node --version", "ann")
    assert debian.run("lucid-node extract last --out -", "ann") == "before\n"
    debian.run("apt-get purge -y lucid-node")
    assert not (debian.root / "usr/lib/lucid-node").exists()


@pytest.mark.parametrize("suite", THIS_SUITE, indirect=True)
async def test_wheel_and_git_url_install_and_record_outside_the_checkout(package: Path, tmp_path: Path) -> None:
    """Both share one environment, so that the newest versions of the dependencies are downloaded only once."""
    programs = tmp_path / "environment/bin"
    pip = programs / "pip", "--disable-pip-version-check", "-q"
    run(sys.executable, "-m", "venv", programs.parent)
    for number, source in enumerate([*package.parent.glob("lucid_node-*.whl"), f"git+file://{ROOT}"]):
        (folder := tmp_path / f"user{number}").mkdir()
        run(*pip, "install", "--no-compile", source, cwd=folder)
        lucid = programs / "lucid-node", "--home", folder / "home"
        assert version_of(ROOT) in run(*lucid, "--version", cwd=folder)
        assert "/site-packages/node/manual/html/" in run(*lucid, "open", "--manual", "--no-browser", cwd=folder)
        run(*lucid, "init", "--insecure-plaintext-keys", cwd=folder)
        async with virtual_display(800, 600) as display:
            run(*lucid, "record", "--duration", "3s", cwd=folder, env=os.environ | {"DISPLAY": display})
        run(*lucid, "export", "last", "--with-chunks", "--out", "proof.tar", cwd=folder)
        assert run(*lucid, "verify", "proof.tar", cwd=folder).startswith("Intact")
        run(*lucid, "verify", "--write-page", "page.html", cwd=folder)
        assert (folder / "page.html").read_bytes() == empty_page()
        run(programs / "lucid-netsim", "run", "bootstrap", "--nodes", "5", "--out", "report", cwd=folder)
        run(*pip, "uninstall", "-y", "lucid-node", cwd=folder)
        assert not (programs / "lucid-node").exists()


@pytest.mark.parametrize("suite", THIS_SUITE, indirect=True)
@pytest.mark.parametrize(
    ("release", "commit"), [("0.4.0", "38064ca7"), ("0.5.0", "b153a452"), ("0.6.0", "5c5cfbeb"), ("0.7.0", "684557a2")]
)
async def test_an_upgrade_keeps_a_running_node_its_replicas_backups_devices_and_archive(
    release: str, commit: str, package: Path, server, private_tor, tmp_path: Path
) -> None:
    async def install(file):
        shutil.copy(file, server.path("/run/lucid.deb"))
        await server.run("dpkg", "-i", "/run/lucid.deb")

    async def lucid(*words, user=AS_OWNER):
        output = await server.run(*user, "/usr/bin/lucid-node", *words, "--passphrase-file", PHRASE, "--json")
        return json.loads([line for line in output.splitlines() if line.startswith("{")][-1])  # warnings may follow

    async def node_status(condition=bool):
        return (await poll_until(server.path(HOME), condition))[-1]

    async def sign_in():
        async def is_published():
            await trio.sleep(2)
            return (await lucid("access"))["published"]

        await awaited("published address", is_published)
        await guest.sign_in(device["link"], device["password"])
        await guest.until(LIVE)

    def chunk_replicas():
        files = {file.name: file.stat() for file in server.path(DISK).rglob("*.replica")}
        return {name: stat.st_mtime_ns for name, stat in files.items() if stat.st_size >= len(recording)}

    def backed_up():
        receipts = load_receipts(Home(server.path(HOME)).backups)
        return {session.hex() for receipt in receipts for session in receipt.complete}

    async def sessions_restored(destination):
        folder = f"/home/{USER}/restored-{Path(destination).name}"
        await lucid("backup", "restore", folder, "--from", destination, "--trial")
        sessions = {row["session"] for row in (await lucid("sessions", "--home", folder))["sessions"]}
        await lucid("extract", own_session, "--home", folder, "--out", f"{folder}.out")
        assert server.path(f"{folder}.out").read_bytes() == server.path("/run/network").read_bytes()
        return sessions

    async def on_workstation(*words):
        return await lucid(*words, "--home", f"/home/{USER}/workstation")

    async def deliver_to_service():
        """Return a new session of the workstation, once the service has collected it without a command."""

        async def is_delivered():
            await on_workstation("archive", "send")
            rows = (await on_workstation("sessions"))["sessions"]
            return all(row["archives"] == {"archive": "delivered"} for row in rows)

        session = (await on_workstation("record", "--input", "/run/network"))["session"]
        await awaited("receipt", is_delivered, 600, pause_s=10)
        return session

    has_archives, received = release == "0.7.0", []
    homes, recording = Homes(tmp_path), random.Random(1).randbytes(300_000)
    member, network = homes.path(0), f"{tmp_path}/network"
    (tmp_path / "input").write_bytes(recording)
    await typed(member, "init", "--insecure-plaintext-keys")
    Home(member).torrc.write_text(private_tor.torrc)
    for_0_4_0 = "--copies", "3", "--lease", "none"
    await typed(member, "network", "create", "club", "--mode", "devnet", *for_0_4_0, "--out", network)
    shutil.copy(network, server.path("/run/network"))
    server.path("/run/network").chmod(0o644)

    await server.run("sh", "-euc", VOLUNTEERS_MACHINE)
    await install(released_package(commit, MINOR, tmp_path / "released"))
    await lucid("init", "--network", "/run/network")
    server.path(f"{HOME}/config.toml").write_text(f'[store]\nreplicas_gb = 1\n[backup]\nto = "{BACKUPS}"\n')
    own_session = (await lucid("record", "--input", "/run/network"))["session"]
    await lucid("backup")
    await server.run("cp", "-a", BACKUPS, f"{BACKUPS}-old")  # the next snapshot of the day replaces this one
    await server.run(*AS_OWNER, "ln", "-sT", f"{DISK}/replicas", f"{HOME}/replicas")
    if has_archives:
        await on_workstation("init")
        own_key, its_key = [(await machine("archive", "status"))["key"] for machine in (lucid, on_workstation)]
        await on_workstation("archive", "add", own_key, "--to", DROP)
        await lucid("archive", "accept", "workstation", its_key, "--from", DROP)
    async with homes.daemon(0), tor_browser(private_tor) as guest:
        await homes.until(0, lambda status: status["tor"]["state"] == "up")
        await lucid("service", "install", "--home", HOME, user=SUDO)
        device = await lucid("access", "on", "laptop", "--home", HOME, user=SUDO)
        before = await node_status(lambda status: status["peers"])
        await typed(member, "record", "--input", f"{tmp_path}/input")
        await homes.until(0, lambda status: status["sessions_replicated"] == 1)
        replicas = chunk_replicas()
        assert (before["release"], len(replicas)) == (release, 1)
        await sign_in()
        (files,) = server.path(f"{HOME}/access.local/desktops").iterdir()
        out = files / "home/out"
        await guest.shell("window=old; echo saved >letter", out)

        if has_archives:
            received.append(await deliver_to_service())
        crash = server.path(f"{HOME}/crash.txt")
        assert not crash.exists()
        await install(package)
        if crash.exists():  # the old release runs until the new one is configured, and may load one of its modules
            assert re.search(r"^(Import|ModuleNotFound)Error: ", crash.read_text(), re.MULTILINE)
            crash.unlink()
        await guest.is_told("shutting down or restarting")
        after = await node_status(lambda status: status["peers"])
        assert (after["release"], after["node"]) == (version_of(ROOT), before["node"])
        await node_status(lambda status: status["chain"]["final_hour"] >= after["hour"])
        shutil.rmtree(Home(member).chunks)
        await typed(member, "restore", "--all")
        await typed(member, "extract", "last", "--out", f"{tmp_path}/restored")
        assert (tmp_path / "restored").read_bytes() == recording
        assert chunk_replicas() == replicas
        assert (await node_status())["failures"] == {}
        await sign_in()
        window = "new" if release == "0.4.0" else "old"  # the desktops of 0.4.0 end with their service
        assert await guest.shell("cat letter; echo ${window:=new}", out) == f"saved\n{window}\n"
        assert (await lucid("access"))["devices"][0]["desktop_unprotected"] == (window == "old")
        await guest.click("#disconnect")
        if has_archives:
            received.append(await deliver_to_service())
        for session in received:
            await lucid("extract", session, "--out", f"/home/{USER}/{session}")
            assert server.path(f"/home/{USER}/{session}").read_bytes() == server.path("/run/network").read_bytes()
        await server.sealed(3 + len(received))
        sessions = {row["session"] for row in (await lucid("sessions"))["sessions"]}
        await awaited("automatic backup of both visits", lambda: backed_up() == sessions, 600)
        assert await sessions_restored(BACKUPS) == sessions
        assert await sessions_restored(f"{BACKUPS}-old") == {own_session}

        # The changelog's upgrade steps for 0.5.0, which must do no harm if they are repeated.
        await lucid("access", "on", user=SUDO)
        await lucid("access", "change", "laptop", "--owner")
        await server.run("systemctl", "restart", "lucid-access")
        await sign_in()
        assert await guest.shell("echo $window", out) == f"{window}\n"
    await lucid("service", "install", user=SUDO)
    await server.run("sh", "-euc", f"systemctl stop lucid-node; umount {DISK}; systemctl start lucid-node")
    await awaited("report of the missing disk", lambda: DISK_FAILURE in load_failures(server.path(HOME)))


@pytest.mark.parametrize("suite", THIS_SUITE, indirect=True)
def test_packaged_service_serves_a_checkpoint_swaps_disks_and_uses_exits(package: Path) -> None:
    """No timer is shortened, so the checkpoint and the health check take minutes."""
    with ExitStack() as stack:
        authority, webhook, s3 = map(stack.enter_context, (serving(checks.SIGNER), receiver(), fake_s3()))
        net = stack.enter_context(exit_network())
        servers = {"tsa.example": authority, "alerts.example": webhook, "s3.example": s3}
        sites = [net.site(name, server.port) for name, server in servers.items()]
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="pk")))
        with net.entered():
            machine = Installation(folder, stack, net.torrc, net.enter)
        stack.callback(lambda: print(machine.logs()))
        machine.write("/run/lucid.deb", package.read_bytes())
        machine.run("dpkg", "-i", "/run/lucid.deb")
        machine.program, machine.patience_s = ["/usr/bin/lucid-node"], 900
        machine.write("/etc/ssl/certs/ca-certificates.crt", net.ca_file.read_bytes())
        machine.write(ROOTS, checks.ROOT.pem)
        alerts = {"alerts_webhook": "https://alerts.example/hook", "alerts_format": "alertmanager"}
        machine.install({"timestamp_authorities": "https://tsa.example/tsr", "timestamp_roots": ROOTS, **alerts})
        assert str(ROOT) not in machine.run("systemctl", "cat", "lucid-node")
        machine.found_network()

        checks.check_backup_to_two_disks(machine)
        checks.check_backup_to_swapped_disks(machine)
        checks.check_missing_timestamps_are_requested(machine, authority)
        checks.check_alert_about_replica_disk(machine, webhook)
        checks.check_checkpoint_is_served(machine)

        keys, bucket = f"/home/{USER}/bucket.keys", "https://s3.example/bucket"
        machine.run(*AS_OWNER, "sh", "-c", 'umask 077; printf "%s\\n" "$@" >"$0"', keys, *s3.keys[:2])
        machine.lucid("backup", "add", bucket, "--keys-file", keys, "--name", "Bucket")
        machine.sudo("service", "install")  # the keys are outside the data directory
        machine.backed_up(session := machine.record(), "Bucket")
        machine.lucid("backup", "check", "--all", "--to", "Bucket")
        assert any(len(data) > len(machine.recordings[session]) for data in s3.objects.values())
        assert all(site.visitors for site in sites)
