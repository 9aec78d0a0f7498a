"""Background work that keeps failing reaches `doctor` and the alerts. A passing failure does not."""

import ast
import io
import re
from collections import Counter
from contextlib import nullcontext
from functools import partial
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from consensus.params import MAINNET
from consensus.records import pack
from node.access.listening import publication
from node.alerts.rules import RULES
from node.daemon.chain_retention import ChainRetention
from node.exits import UnavailableError
from node.health.check_home import check_failures
from node.home.data_directory import Home
from node.joining.sync.protocol import CheckpointOffer
from node.joining.sync.server import SyncServer
from node.payouts.batches.disburse import PayoutSender
from node.payouts.payrolls.due_watch import DueWatcher
from node.runtime.log import LEVELS, EventLog
from node.sessions.index.index_log import IndexLogWriteError
from node.sessions.index.sync import IndexSync
from node.sessions.recording.open_sessions import OpenSessions
from node.tor.interface import LatestStatus, TorState, TorStatus
from node.upkeep.supervisor import TaskSupervisor

ROOT = Path(__file__).parents[2]
LOG = EventLog(out=io.StringIO())
LOGS = re.compile(r"\.(?:debug|info|warning|error)\(\s*\"[a-z_]+\.")
ELSEWHERE = {
    "its caller, or a function that it calls, reports it": (
        "admin_log.unsigned alerts.wait chain.unproven data.damaged part.failed payout.stopped payout.unchecked "
        "replicas.paused upkeep.failed"
    ),
    "the supervisor counts it": "node.failed request.failed",
    "the watcher of due payouts makes the same attempt": "payroll.unclosed",
    "a check of `doctor` or the monitor finds the cause": (
        "backup.destination backup.failed backup.incomplete chain.stuck connection.refused disk.full identity.twice "
        "payout.damaged session.damaged settings.rejected upgrade.missed work.failed"
    ),
    "it is the state of a vote or a transaction, which `status` shows": (
        "call.waits chain.resumed chain.silent pool.left transaction.left transfer.unknown tron.sent"
    ),
    "it is a notice about the network file, not failed work": "chain.none tron.suggestion_refused",
    "it is repaired or repeated at once": "checkpoint.skipped replica.damaged replica.refused",
    "the updater's timer does the same work within minutes": "update.boot_start",
    "`doctor` reports the outdated unit, and the updater tries again": "update.units",
    "a peer is at fault": (
        "chain.double chain.refused frame.rejected index.page_missing peer.banned peer.refused replica.rejected "
        "revision.unchecked session.missing"
    ),
}
"""The failures that are logged by a function that reports none, under the reason why that is enough."""


@pytest.fixture
def home(tmp_path):
    return Home(tmp_path)


def alerting(home):
    """Return what `doctor` says about failed work, all of which raises an alert."""
    findings = list(check_failures(home))
    assert {finding.code for finding in findings} <= {code for rule in RULES for code in rule.codes}
    return "; ".join(finding.message for finding in findings)


def unreported(source):
    """Yield the failures that a module logs at any level, unless the function also reports one."""
    tree = ast.parse(source)
    streaks = {
        ast.unparse(node.targets[0])
        for node in ast.walk(tree)
        if isinstance(node, ast.Assign) and getattr(getattr(node.value, "func", None), "id", "") == "FailureStreak"
    }
    reporting = {"report_failure", "reporting_failure", *(f"{streak}.add" for streak in streaks)}
    for function in ast.walk(tree):
        if not isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
            continue
        calls = [node for node in ast.walk(function) if isinstance(node, ast.Call)]
        if not any(getattr(call.func, "attr", "") in LEVELS for call in calls):
            continue
        if any(ast.unparse(call.func) in reporting for call in calls):
            continue
        handlers = [node for node in ast.walk(function) if isinstance(node, ast.ExceptHandler)]
        handling = {node for handler in handlers for node in ast.walk(handler)}
        for call in calls:
            level = getattr(call.func, "attr", "")
            event = getattr(call.args[0], "value", None) if level in LEVELS and call.args else None
            is_failure = level == "error" or call in handling or any(word.arg == "reason" for word in call.keywords)
            if is_failure and isinstance(event, str):
                yield event


def test_every_logged_failure_is_reported_or_explained():
    sources = (path.read_text() for path in (ROOT / "node").rglob("*.py"))
    events = {event for source in sources if LOGS.search(source) for event in unreported(source)}
    explained = {event for names in ELSEWHERE.values() for event in names.split()}
    assert not events - explained, "report these with node/files/failures.py, or list them in ELSEWHERE"
    assert not explained - events, "remove these from ELSEWHERE"


def test_failure_that_is_only_logged_is_noticed():
    source = "def run(log):\n    log.info('job.unavailable', reason=output.error)\n"
    assert list(unreported(source)) == ["job.unavailable"]
    assert not list(unreported(source + "    report_failure(root, 'job', output.error)\n"))


@pytest.mark.parametrize("works_s", [0, 600, 3600])
async def test_task_that_keeps_crashing_is_reported_until_it_keeps_running(home, nursery, autojump_clock, works_s):
    faults = 2

    async def task():
        nonlocal faults
        while True:
            await trio.sleep(works_s)
            if faults:
                faults -= 1
                raise UnavailableError("the cause")
            await trio.sleep(1 + works_s)

    nursery.start_soon(TaskSupervisor(LOG, home.path).supervise, "payouts due", task)
    while faults:
        await trio.sleep(10)
    assert not alerting(home)
    faults = 10**6
    await trio.sleep(400 + 2 * works_s)
    assert alerting(home) == "the task “payouts due” keeps failing: the cause"
    faults = 0
    await trio.sleep(130 + 2 * works_s)
    assert not alerting(home)


async def test_checkpoint_is_tried_again_and_reported_while_it_fails(home, nursery, autojump_clock, monkeypatch):
    worker = AsyncMock(return_value=Mock(error="operation not permitted"))
    monkeypatch.setattr("node.joining.sync.server.run_worker", worker)
    server = SyncServer(home, Mock(), Mock(**{"participant.params": MAINNET}), lambda: False, LOG)
    nursery.start_soon(server.run)
    server._wanted.set()
    await trio.sleep(1000)
    assert (worker.await_count, alerting(home)) == (2, "")
    await trio.sleep(900)
    assert alerting(home) == "no checkpoint can be written for new and lagging nodes: operation not permitted"
    worker.return_value = pack(CheckpointOffer(6, 180, 1, bytes(32)))
    await trio.sleep(9000)
    assert (worker.await_count, alerting(home)) == (4, "")


def watch_payouts(home, work, monkeypatch):
    payrolls = Mock(folder=home.payrolls, catch_up=work, last=-1, **{"payouts.first_month": 0})
    watcher = DueWatcher(payrolls, home.inbox, Mock(), int, LOG)
    monkeypatch.setattr(trio.to_thread, "run_sync", AsyncMock())  # the clock would jump while a thread runs
    return partial(watcher.run, Mock(wait_changed=trio.sleep_forever), 60)


def send_payouts(home, work, monkeypatch):
    for name in ("RETRY_S", "SLOWEST_RETRY_S"):
        monkeypatch.setattr(f"node.payouts.batches.disburse.{name}", 60)
    sender = PayoutSender.__new__(PayoutSender)
    work.return_value = []
    vars(sender).update(_folder=home.payrolls, _log=LOG, _stirred=trio.Event(), _attended=Counter(), _send=work)
    sender._unfinished_batches = lambda: [Mock()]
    return sender.run


def publish_index(home, work, _monkeypatch):
    annotations = Mock(pending_bodies=AsyncMock(return_value=[]), stirred=trio.Event())
    store = Mock(**{"peek.return_value": None})
    unpaired = Mock(**{"next_beacon.return_value": None})
    return IndexSync(b"", Mock(), store, Mock(renew=work), annotations, Mock(), unpaired, LOG, home.path)._publish_edits


def save_evidence(home, work, monkeypatch):
    async def sessions():
        yield bytes(32), {("outbox", (b"", "open")): b""}

    for name in ("RewardsApi", "genesis_trust", "law_of"):
        monkeypatch.setattr(f"node.daemon.chain_retention.{name}", Mock())
    monkeypatch.setattr("node.daemon.chain_retention.read_wanted", lambda _row: Mock(block=1))
    monkeypatch.setattr("node.daemon.chain_retention.split_evidence", lambda *_: {})
    monkeypatch.setattr(trio.to_thread, "run_sync", work)
    opened = Mock(home=home, store=AsyncMock(), **{"config.chain_blocks.return_value": 100})
    terms = Mock(bootstrap_nodes=(), **{"genesis.timing": Mock(hour_slots=1, slot_s=1, month_hours=1)})
    retention = ChainRetention(opened, terms, Mock(), Mock(), [], Mock(), int, LOG)
    retention._sessions_without_evidence = sessions

    async def run():
        while True:
            await retention._store_evidence(2)
            await trio.sleep(60)

    return run


@pytest.mark.parametrize(
    ("job", "error"),
    [
        (watch_payouts, UnavailableError),
        (send_payouts, UnavailableError),
        (publish_index, IndexLogWriteError),
        (save_evidence, OSError),
    ],
)
async def test_job_is_reported_from_its_third_failure_until_it_succeeds(
    home, nursery, autojump_clock, monkeypatch, job, error
):
    work = AsyncMock(side_effect=error("the cause"))
    nursery.start_soon(job(home, work, monkeypatch))
    await trio.sleep(90)
    assert work.await_count
    assert not alerting(home)
    await trio.sleep(120)
    assert "the cause" in alerting(home)
    work.side_effect = None
    await trio.sleep(120)
    assert not alerting(home)


async def test_session_that_cannot_be_closed_is_reported_until_the_next_start(home, monkeypatch):
    monkeypatch.setattr("node.sessions.recording.open_sessions.load_one", AsyncMock())
    closing = AsyncMock(side_effect=UnavailableError("the cause"))
    monkeypatch.setattr("node.sessions.recording.open_sessions.close_one", closing)
    start = partial(OpenSessions, Mock(journals=home.journals), int, Mock(), LOG)
    await start()._close(bytes(32))
    assert "session 00000000 cannot be closed (the cause)" in alerting(home)
    start()
    assert not alerting(home)


async def test_access_service_reports_a_tor_that_does_not_start_or_is_unrecommended(
    home, nursery, autojump_clock, monkeypatch
):
    status = LatestStatus(TorStatus(TorState.UP, version="0.4.9.11", is_unrecommended=True))
    tor = AsyncMock(status=lambda: status.now, changed=status.wait_for_change)
    opening = Mock(side_effect=UnavailableError("the cause"))
    monkeypatch.setattr(publication, "open_command_tor", opening)
    publication.Publication(home, 1, LOG, nursery).follow(Mock(seed=bytes(32), client_key=None))
    await trio.sleep(1.5 * publication.RETRY_S)
    assert not alerting(home)
    await trio.sleep(publication.RETRY_S)
    assert "tor does not start: the cause" in alerting(home)
    opening.side_effect = lambda *_: nullcontext(Mock(start=AsyncMock(return_value=tor), connected=AsyncMock()))
    await trio.sleep(publication.RETRY_S)
    assert [finding.code for finding in check_failures(home)] == ["tor.unrecommended"]
    assert "no longer recommends tor 0.4.9.11" in alerting(home)
    status.set(TorStatus(TorState.UP))
    await trio.sleep(1)
    assert not alerting(home)
