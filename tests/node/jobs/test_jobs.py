"""The requests of jobs, their limits, and what remains of them on disk."""

from contextlib import ExitStack
from pathlib import Path

import pytest
import trio

from consensus.ids import Millis, NodeId, SessionId
from node.commands.job import MESSAGES_KEPT, JobConsole
from node.control.client import ask
from node.control.server import ControlServer
from node.exits import CheckFailedError, CommandError, UsageError
from node.home.data_directory import Home
from node.jobs.api import JOBS_MAX, JobApi
from node.jobs.calls import START_JOB
from node.jobs.directory import ENDED_KEPT, KILLED, current_jobs, dismiss_job, new_job, stored_jobs
from node.jobs.requests import ConnectJob, ShareJob, job_request
from node.sessions.recording.request import PICK_WINDOW, RecordRequest
from node.sharing.guest.request import ConnectRequest
from node.sharing.host.request import ShareRequest
from node.sharing.invitation import Invitation
from node.sharing.links.link import Link, read_link
from node.tor.onion import onion_of
from node.wallet.vault import Secrets
from pipeline.proofs.rights import Right

LINK = Link(f"{onion_of(bytes(32))}.onion", bytes(16), bytes(16)).text()


@pytest.fixture(autouse=True)
def desktop(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DISPLAY", ":77")
    for name in ("WAYLAND_DISPLAY", "NOTIFY_SOCKET"):
        monkeypatch.delenv(name, raising=False)


def test_text_never_becomes_an_option() -> None:
    shared = job_request({"command": "share", "area": "window", "area_name": "--allow=keyboard", "policy": "--fresh"})
    assert shared == ShareJob(ShareRequest(window="--allow=keyboard", indicator=True), "--fresh")
    visit = job_request({"command": "connect", "invitation": f"> {LINK[:40]}\n> {LINK[40:]} --rdp", "name": "--save=x"})
    assert visit == ConnectJob(read_link(LINK), ConnectRequest(name="--save=x"))


def test_an_invitation_can_be_pasted_with_its_command() -> None:
    invitation = Invitation(NodeId(bytes(32)), (), SessionId(bytes(32)), bytes(16), Millis(1))
    pasted = f" lucid-node connect {invitation.text()}\n"
    assert job_request({"command": "connect", "invitation": pasted}) == ConnectJob(invitation, ConnectRequest())


def test_every_choice_reaches_the_request(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("WAYLAND_DISPLAY", "wayland-77")
    choices = {"sound": "mic", "duration": "1h", "audit_programs": True}
    recording = job_request({"command": "record", "area": "window", **choices})
    assert recording == RecordRequest(window=PICK_WINDOW, sound="mic", duration=3600, audit_programs=True)
    shared = job_request({"command": "share", "area": "fresh", "link": True, "control": True, "audit_files": True})
    allow = (Right.KEYBOARD, Right.MOUSE)
    assert shared == ShareJob(ShareRequest(fresh=True, link=True, allow=allow, audit_files=True), None)


@pytest.mark.parametrize(
    ("args", "message"),
    [
        ({"command": "keys"}, "must be one of"),
        ({"command": "record", "area": "fresh"}, "must be screen"),
        ({"command": "record", "area_name": "Firefox"}, "choose a monitor or a window"),
        ({"command": "record", "area": "monitor", "area_name": " "}, "no monitor is named"),
        ({"command": "record", "area": "window"}, "no window is named"),
        ({"command": "share", "area": "window", "area_name": PICK_WINDOW}, "null character"),
        ({"command": "share", "audit_files": True}, "only on a fresh desktop"),
        ({"command": "record", "duration": "soon"}, "is not a duration"),
        ({"command": "record", "sound": "loud"}, "must be one of desktop"),
        ({"command": "connect", "invitation": __file__}, "not a complete invitation"),
    ],
)
def test_invalid_requests_are_refused(args: dict[str, object], message: str) -> None:
    with pytest.raises(UsageError, match=message):
        job_request(args)


def test_a_node_without_a_display_says_why(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("DISPLAY")
    with pytest.raises(CommandError, match="started without a display"):
        job_request({"command": "record"})
    assert job_request({"command": "share", "area": "fresh"}) == ShareJob(ShareRequest(fresh=True), None)
    monkeypatch.setenv("NOTIFY_SOCKET", "/run/systemd/notify")
    with pytest.raises(CommandError, match="runs as a system service"):
        job_request({"command": "share", "area": "fresh"})


async def test_the_number_of_jobs_is_limited(tmp_path: Path) -> None:
    home, control = Home(tmp_path), ControlServer(tmp_path)
    JobApi(home, Secrets.generate()).register(control)

    async def refusal(command: str) -> str:
        with pytest.raises(CheckFailedError) as refused:
            await trio.to_thread.run_sync(ask, tmp_path, START_JOB, {"command": command})
        return str(refused.value)

    async with trio.open_nursery() as nursery:
        await nursery.start(control.serve)
        with ExitStack() as running:
            running.enter_context(new_job(home.jobs, "record"))
            assert "is still running" in await refusal("record")
            for _ in range(JOBS_MAX - 1):
                running.enter_context(new_job(home.jobs, "connect"))
            assert "end one first" in await refusal("share")
        nursery.cancel_scope.cancel()


def test_a_killed_job_is_reported_until_it_is_dismissed_or_old(tmp_path: Path) -> None:
    with new_job(tmp_path, "record") as (folder, _), pytest.raises(UsageError, match="still running"):
        dismiss_job(tmp_path, folder.name)
    assert [(job.has_ended, job.error) for job in current_jobs(tmp_path)] == [(True, KILLED)]
    with pytest.raises(UsageError, match="no such job"):
        dismiss_job(tmp_path, "..")
    dismiss_job(tmp_path, folder.name)
    assert stored_jobs(tmp_path) == []
    for _ in range(ENDED_KEPT + 3):
        with new_job(tmp_path, "share"):
            pass
    assert len(stored_jobs(tmp_path)) == ENDED_KEPT + 1


@pytest.mark.component
def test_links_and_messages_are_served_but_not_stored(tmp_path: Path) -> None:
    with new_job(tmp_path, "share") as (folder, _):
        console = JobConsole(folder)
        console.start_serving()
        console.report("Recording", session=bytes(32))
        console.result({"invitation": LINK, "expires": 7})
        console.report_wait("tor: 5 %")
        for number in range(MESSAGES_KEPT + 2):
            console.report(f"Ann writes: {number}")
        (job,) = current_jobs(tmp_path)
    assert (job.session, job.invitation, job.progress) == ("00" * 32, LINK, "tor: 5 %")
    assert (job.messages[0], job.messages_dropped) == ("Ann writes: 2", 2)
    stored = "".join(file.read_text() for file in folder.iterdir() if file.is_file())
    assert ("onion" in stored, "Ann" in stored, job.session in stored) == (False, False, True)
