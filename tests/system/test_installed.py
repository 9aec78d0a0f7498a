"""Every feature of the daemon and of the access service, under the installed units on real systemd.

The list of features is read from the source, so a new one fails the first test until a test here `covers` it. The tests
share one installation. Those that restart the node come last, because a pause in finality delays the checkpoint.
"""

import ast
import inspect
import json
import os
import shutil
import subprocess
import sys
import tempfile
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from random import Random

import httpx
import pytest
import trio
from eth.vm.forks.cancun.constants import BEACON_ROOTS_CONTRACT_CODE

from node.access.listening import listener
from node.admin_log.verification import verify_folder
from node.appliance.access_units import ACCESS
from node.appliance.unit import NAME
from node.backup.checks.results import check_summary
from node.control.client import FROM_GUEST, ask
from node.daemon import runner, wiring
from node.files.failures import load_failures
from node.health.upkeep_catalog import UPKEEP
from node.home.data_directory import Home
from node.net.contacts import read_contacts
from node.network_spec.membership import joined_network
from node.network_spec.network_file import payouts_of
from node.sharing.guest.link_guest import LinkConnector, sign_in
from node.sharing.links.link import PORT, read_link
from node.sharing.protocol import SharingMessageKind as Kind
from node.store.integrity import DATA
from node.testbed.cli_runner import run_command
from node.testbed.faucet import open_faucet
from node.text.amounts import TRX
from node.tor.socks import DialFailedError, dial_onion
from node.tron.addresses import format_address
from node.tron.router_state import read_router
from node.tron.worker_client import tron
from node.upkeep.state import load_upkeep
from node.virtual_desktops.desktop import session_command
from node.wallet.vault import open_vault
from pipeline.clock import wall_ms
from pipeline.programs import python_command
from tests.node.access.machine import GUEST, Guest
from tests.node.alerts.receivers import receiver
from tests.node.backup.machines import flip_a_bit
from tests.node.payouts.payer import PEOPLE
from tests.node.store.corruption import flip_bit
from tests.pipeline.authorities import serving
from tests.reservations import free_port
from tests.system import installed_checks as checks
from tests.system.booted import USER
from tests.system.installation import ROOTS, SECOND, Installation
from tests.system.publication import check_onion_responds
from tests.system.servers import AS_OWNER, HOME, PHRASE
from tests.system.waiting import COMMAND_POLL_S, awaited

pytestmark = [pytest.mark.system, pytest.mark.timeout(1200)]  # the first test includes the installation

COVERED = set[str]()


def covers(*features):
    """Declare the classes, tasks and jobs of upkeep whose result a test checks."""
    COVERED.update(features)
    return lambda test: test


def started_by(module):
    """Yield the classes with tasks or calls that a module creates, and the tasks that it starts by name."""
    for call in ast.walk(ast.parse(inspect.getsource(module))):
        match call:
            case ast.Call(ast.Attribute(attr="keep"), [ast.Constant(name), *_]):
                yield f"task {name}"
            case ast.Call(ast.Name(name)) if name.endswith("Feature") or (
                inspect.isclass(made := vars(module).get(name)) and {"start", "run", "serve", "register"} & {*dir(made)}
            ):
                yield name


def test_every_feature_is_covered():
    features = {name for module in (wiring, runner, listener) for name in started_by(module)}
    assert features | {f"job {job.name}" for job in UPKEEP.jobs} == COVERED


@pytest.fixture(scope="module")
def webhook():
    with receiver() as running:
        yield running


@pytest.fixture(scope="module")
def authority():
    with serving(checks.SIGNER) as running:
        yield running


@pytest.fixture(scope="module")
def sandbox(tmp_path_factory):
    """The description of a TRON sandbox that mines a final block for each transaction."""
    command = python_command("node.testbed.sandbox", tmp_path_factory.mktemp("tron"), 0, 0, 0, 0)
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        yield json.loads(process.stdout.readline())
        process.terminate()


@pytest.fixture(scope="module")
def installation(private_tor, webhook, authority, sandbox):
    with tempfile.TemporaryDirectory(prefix="in") as folder, ExitStack() as stack:
        machine = Installation(Path(folder), stack, private_tor.torrc)
        machine.shorten_timers()
        machine.write(ROOTS, checks.ROOT.pem)
        settings = {
            "alerts_webhook": f"http://127.0.0.1:{webhook.port}/",
            "timestamp_authorities": authority.url,
            "timestamp_roots": ROOTS,
            "tron_nodes": sandbox["url"],
            "rpc": f"127.0.0.1:{free_port()}",
            "web_listen": f"127.0.0.1:{free_port()}",
            "retention": "30 days",
        }
        try:
            machine.install(settings)
            machine.device = machine.sudo("access", "on", "laptop", "--node", GUEST.public.hex())
            machine.found_network()
        finally:
            print(machine.logs())
        yield machine


@pytest.fixture
def machine(installation):
    yield installation
    print(installation.logs())


def recordings_in(folder, size=100_000):
    """Return the files that are large enough for a recording. The service may be removing others meanwhile."""
    files = set()
    for parent, _, names in os.walk(folder):
        for file in (Path(parent, name) for name in names):
            with suppress(FileNotFoundError):
                files |= {file} if file.stat().st_size > size else set()
    return files


def met(machine):
    """Wait until each node knows the other's storage, and return their statuses."""
    return [
        machine.status(lambda status: status["peers"] and status["holders"] == 2, home)
        for home in (machine.home, machine.newcomer)
    ]


@covers("ControlServer", "StatusApi")
def test_control_sockets_refuse_a_program_of_a_fresh_desktop(machine):
    machine.until("listener", (machine.home.access_local / "control").exists)
    asks = (
        "import sys, pathlib; from node.control.client import ask; print(ask(pathlib.Path(sys.argv[1]), sys.argv[2]))"
    )
    for folder, call, field in ((HOME, "status", "'peers'"), (Home(Path(HOME)).access_local, "apply", "'visits'")):
        line = f"{sys.executable} -P -c '{asks}' {folder} {call} >~/answer 2>&1; true"
        for is_marked, expected in ((False, field), (True, FROM_GUEST)):
            machine.run(*AS_OWNER, *session_command(is_marked=is_marked, own=line))
            assert expected in machine.path(f"/home/{USER}/answer").read_text()


@covers("job backup")
def test_backups_reach_two_disks(machine):
    checks.check_backup_to_two_disks(machine)


@covers("job backup")
def test_backups_follow_disks_that_are_swapped(machine):
    checks.check_backup_to_swapped_disks(machine)


@covers("job read_back", "job drill", "job full_drill", "BackupApi")
def test_backups_are_read_back_tested_and_repaired(machine):
    machine.backed_up(machine.standalone_session, "Blue")
    key = machine.destination_key("Blue")
    machine.until("daily check", lambda: check_summary(machine.home.backups, key, wall_ms())["outcome"] == "passed")
    for test in ("drill", "full_drill"):
        chunk = min(file for file in recordings_in(machine.disk("Blue")) if "chunks" in file.parts)
        intact = chunk.read_bytes()
        flip_a_bit(chunk)
        machine.ask("backups", do=test)
        machine.until("end of the test", lambda: machine.ask("backups")["doing"] is None)
        assert chunk.read_bytes() == intact


@covers("job timestamps")
def test_missing_timestamps_are_requested(machine, authority):
    checks.check_missing_timestamps_are_requested(machine, authority)


@covers("job retention")
def test_expired_session_is_deleted(machine):
    machine.session(machine.old_session, lambda row: row["state"] == "deleted")


@covers("job recovery")
def test_session_of_a_killed_recorder_is_closed(machine):
    record = *machine.program, "record", "--input", "-", "--passphrase-file", PHRASE
    command = machine.server.container.enters(*AS_OWNER, "sh", "-c", 'echo $$; exec "$@"', "sh", *record)
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as recorder:
        pid = recorder.stdout.readline().strip()
        print("some work", file=recorder.stdin, flush=True)
        (row,) = machine.until(
            "open session", lambda: [row for row in machine.ask("sessions")["sessions"] if row["state"] == "open"]
        )
        machine.run("kill", "-KILL", pid)
    machine.session(row["session"], lambda row: row["complete"] is False)


@covers("WebFeature", "task admin log")
def test_web_api_labels_a_session_and_the_node_signs_its_log_entry(machine):
    token = machine.lucid("web", "token", "add", "test", "--scope", "operate")["token"]
    label = {"session": machine.standalone_session, "text": "from the API"}
    address, headers = machine.status()["web"]["address"], {"authorization": f"Bearer {token}"}
    assert httpx.post(f"{address}api/v1/label", json=label, headers=headers, timeout=120).status_code == 200
    assert machine.ask("annotations", sessions=[label["session"]])["sessions"][0]["label"] == label["text"]
    machine.until("signature", lambda: verify_folder(machine.home.admin_log, machine.home.node_id).unsigned == 0)


@covers("RpcFeature")
def test_json_rpc_returns_a_block(machine):
    request = {"jsonrpc": "2.0", "id": 1, "method": "eth_getBlockByNumber", "params": ["0x2", False]}
    address = machine.home.config().rpc
    assert httpx.post(f"http://{address}", json=request, timeout=120).json()["result"]["number"] == "0x2"


@covers("AccessGateway", "Visits", "LinkApi", "SearchFeature", "job index")
def test_device_visits_its_desktop_and_the_screen_is_searched(machine, private_tor):
    link = read_link(machine.device["link"])

    async def try_dial():
        with suppress(DialFailedError):
            return await dial_onion(private_tor.socks[0], link.onion, PORT, "device")

    dial = partial(awaited, "circuit", try_dial, pause_s=COMMAND_POLL_S)

    async def visit():
        ticket, _ = await sign_in(link, GUEST, dial)
        async with LinkConnector(ticket, GUEST, dial).open() as (socket, desktop):
            guest = Guest(socket, desktop.session, GUEST)
            await socket.send(Kind.HELLO, ticket.secret)
            await guest.until(Kind.FRAME)
            (files,) = (machine.home.access_local / "desktops").iterdir()
            assert await guest.runs("echo pineapple | tee ~/out", files / "home/out") == "pineapple\n"
            await guest.until(Kind.FRAME)
        return desktop.session.hex()

    machine.until("published address", lambda: ask(machine.home.access_local, "apply")["published"])
    session = trio.run(visit)
    machine.lucid("access", "revoke", "laptop")
    machine.session(session, lambda row: row["complete"])
    assert machine.lucid("verify", session)["guests"] == [GUEST.public.hex()]
    machine.ask("search_indexing", enabled=True)
    hits = machine.until(
        "hit", lambda: machine.ask("search", query="pineapple", content=True, kind="screen")["sessions"]
    )
    assert [each["session"] for each in hits] == [session]
    machine.ask("search_indexing", enabled=False)


@covers("Daemon", "ChainFeature")
def test_newcomer_installs_a_checkpoint_of_the_service(machine):
    checks.check_checkpoint_is_served(machine)


@covers("PeerFeature", "PresenceFeature", "ContactsFeature", "InspectionFeature")
def test_members_find_and_remember_each_other(machine):
    ours, theirs = met(machine)
    assert (ours["peers"], theirs["peers"]) == ([theirs["node"]], [ours["node"]])
    assert len(machine.lucid("network", "ping", theirs["node"])["round_trips_ms"]) == 3
    machine.until(
        "contact", lambda: [each.node.hex() for each in read_contacts(machine.home.contacts)] == ours["peers"]
    )


@covers("StandaloneDaemon", "FoundingApi", "task joining", "AnchoringFeature")
def test_session_of_the_standalone_node_is_anchored_in_its_new_network(machine):
    assert (machine.standalone_status["mode"], machine.status()["network"]) == ("standalone", "club")
    session = machine.standalone_session
    machine.until("final anchors", lambda: machine.ask("anchors")["sessions"][session]["state"] == "final")


@covers("ReplicaFeature")
def test_newcomer_restores_a_recording_from_the_replica_disk(machine):
    met(machine)
    (source := machine.folder / "source").write_bytes(Random(2).randbytes(100_000))
    machine.at_newcomer("record", "--input", str(source))
    machine.status(lambda status: status["sessions_replicated"] == 1, machine.newcomer)
    assert recordings_in(machine.disk("replicas"))
    shutil.rmtree(machine.newcomer.chunks)
    machine.at_newcomer("restore", "--all")
    machine.at_newcomer("extract", "last", "--out", str(machine.folder / "restored"))
    assert (machine.folder / "restored").read_bytes() == source.read_bytes()


@covers("SessionFeature", "DeletionFeature", "job erase", "task upkeep")
def test_session_reaches_the_newcomer_and_both_disks_and_is_deleted_there(machine):
    def large_files():
        folders = machine.newcomer.replicas, machine.disk("Blue"), machine.disk("Green")
        return [recordings_in(folder, 300_000) for folder in folders]

    met(machine)
    before = large_files()
    session = machine.record(size=300_000)
    machine.session(session, lambda row: row["copies"] == 1)
    for disk in ("Blue", "Green"):
        machine.backed_up(session, disk)
    added = [now - earlier for now, earlier in zip(large_files(), before, strict=True)]
    assert all(added)
    machine.ask("delete", session=session)
    machine.until("erasure", lambda: not any(file.exists() for files in added for file in files))


@covers("ReplicaDiskFeature", "job health", "UpkeepScheduler")
def test_unplugged_replica_disk_raises_an_alert(machine, webhook):
    checks.check_alert_about_replica_disk(machine, webhook)


@covers("SettingsReloader", "ChunkOffloader", "task chunks")
def test_restart_applies_a_setting_that_offloads_the_recordings(machine):
    machine.configure({"store_chunks_here_gb": 0, "web_listen": ""})
    assert machine.until("restart", lambda: machine.ask("restart"))["pending"] == ["store.chunks_here_gb", "web.listen"]
    machine.until("offloading", lambda: not recordings_in(machine.home.chunks))
    assert recordings_in(machine.disk("offloaded"))
    machine.lucid("extract", machine.standalone_session, "--out", f"/home/{USER}/offloaded")
    assert machine.path(f"/home/{USER}/offloaded").read_bytes() == machine.recordings[machine.standalone_session]


@covers("TronFeature", "PayoutFeature", "TreasuryWatchFeature", "PayoutRequestFeature")
def test_payouts_are_set_up_paused_and_redirected(machine, sandbox):
    account = bytes.fromhex(machine.status(lambda status: status["account"])["account"]["address"])

    async def fund():
        async with open_faucet(sandbox["url"], bytes.fromhex(sandbox["faucet"])) as faucet:
            await faucet.fund(account, 2_000 * TRX, None, 0)
            return format_address(await faucet.usdt())

    async def is_paused():
        async with tron([sandbox["url"]], None, may_be_plain=True) as client:
            return (await read_router(client, payouts_of(joined_network(machine.home)).router, "paused()", ["bool"]))[0]

    own, *others = map(format_address, (account, *PEOPLE[:2]))
    file, keys = f"/home/{USER}/paying.network", ("--signer", own, *others, "--compliance", own)
    machine.lucid("payout", "setup", "--usdt", trio.run(fund), *keys, "--out", file, "--yes")
    machine.lucid("network", "update", file)
    machine.until("payouts", lambda: machine.ask("treasury_routers"))
    machine.ask("set_payout_address", to=others[0])
    machine.ask("pause_payouts")
    assert trio.run(is_paused)
    machine.until(
        "request", lambda: (ours := machine.ask("payout_requests"))["to"] == others[0] and not ours["pending"]
    )


@covers("RevisionFeature")
def test_newer_storage_terms_of_a_peer_are_noticed(machine):
    author, newer = Home(machine.folder / "author"), str(machine.folder / "newer.network")
    run_command(author.path, ["init", "--insecure-plaintext-keys"])
    for name in ("vault", "network", "node_id"):
        shutil.copy(getattr(machine.home, name), getattr(author, name))
    upgrade = "network", "upgrade", "--lease", "3y", "--yes", "--out", newer
    run_command(author.path, [*upgrade, "--passphrase-file", str(machine.path(PHRASE))])
    machine.at_newcomer("network", "update", newer)
    machine.status(lambda status: status["newer_terms_peer"] in status["peers"])


@covers("OnionFeature")
def test_node_moves_to_a_new_onion_address(machine, private_tor):
    (old,) = machine.status()["addresses"]
    machine.until("reachable new address", lambda: machine.ask("onion_rotate"))
    new, kept = machine.status(lambda status: len(status["addresses"]) == 2)["addresses"]
    assert kept == old
    trio.run(check_onion_responds, private_tor, new)


@covers("job delivery", "job collection")
def test_recordings_travel_both_ways_through_a_drop_of_two_users(machine):
    def at_office(*words):
        return run_command(machine.folder / "office", words)

    office, service = at_office("init", "--insecure-plaintext-keys")["identity"], machine.status()["node"]
    machine.run("install", "-d", "-m", "777", f"{SECOND}/drop")
    drop = str(machine.path("/run/disks/Green/drop"))
    at_office("archive", "add", service, "--to", drop)
    at_office("archive", "accept", "service", service, "--from", drop)
    received = at_office("record", "--input", "/etc/passwd")["session"]
    at_office("archive", "send")
    machine.lucid("archive", "add", office, "--to", f"{SECOND}/drop")
    machine.lucid("archive", "accept", "office", office, "--from", f"{SECOND}/drop")
    sent = machine.record()
    machine.session(received, lambda row: row["state"] == "sealed" and not row["owed"])
    machine.until("parcel", lambda: len([*Path(drop).glob("*/parcels/[!.]*")]) == 2)
    assert at_office("archive", "collect")["rounds"][0]["done"] == [sent]
    for name in ("archive", "office"):
        machine.lucid("archive", "remove", name, "--yes")


@covers("KeyApi")
def test_keys_are_rotated(machine):
    passphrase = machine.path(PHRASE).read_text().strip()
    assert machine.ask("rotate_keys", passphrase=passphrase)["generations"] == 2
    assert len(open_vault(machine.home.vault.read_bytes(), passphrase.encode()).masters) == 2


@covers("job survey", "UpkeepScheduler")
def test_access_service_backs_up_while_the_node_is_stopped(machine):
    machine.run("systemctl", "stop", NAME)
    machine.backed_up(machine.record(), "Green")
    assert load_upkeep(machine.home)["jobs"]["survey"]["ended"]


@covers("SelfRepair")
def test_damaged_chain_database_is_repaired(machine, webhook):
    machine.run("systemctl", "stop", NAME)
    flip_bit(machine.home.chain / DATA, BEACON_ROOTS_CONTRACT_CODE, Random(1))
    machine.run("systemctl", "start", NAME)
    machine.until("alert", lambda: "DataRepaired" in webhook.names())
    height = machine.status()["chain"]["height"]
    machine.status(lambda status: status["chain"]["height"] > height)


def test_nothing_has_crashed_or_keeps_failing(machine):
    machine.until("end of all failures", lambda: not load_failures(machine.home.path))
    assert [machine.server.container.show(unit)["NRestarts"] for unit in (NAME, ACCESS)] == ["0", "0"]
    assert not machine.path(f"{HOME}/crash.txt").exists()
