"""Who may record, share, connect, export and delete in the web UI, and what a node without a display says."""

import time
from collections import defaultdict
from pathlib import Path

import pytest

from node.commands.desktop.job_options import add_job_options
from node.commands.options import CommandParser
from node.control.schema import fields_of
from node.home.data_directory import Home
from node.jobs import calls, options
from node.jobs.directory import new_job, update_record
from node.jobs.requests import job_request
from node.sessions.recording.request import RecordRequest
from node.wallet.sign_in_factors import STEP_S, code_at
from node.web.accounts import ROLES, Scope
from node.web.pages import jobs
from tests.node.web.clients import csrf_of, served, signed_in
from tests.node.web.shared_desktops import DESK, LISTED

FORMS = ("/remote/record", "/remote/share", "/remote/connect")
BUTTONS = ("/remote/recording", "/remote/job", f"/sessions/{'ab' * 32}/export")
DELETE = f"/sessions/{'ab' * 32}/delete"
REACHES_DAEMON = "start_job"
"""The fake daemon names this call when it refuses it."""


@pytest.fixture(autouse=True)
def desktop(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DISPLAY", DESK["display"])
    for name in ("WAYLAND_DISPLAY", "NOTIFY_SOCKET"):
        monkeypatch.delenv(name, raising=False)


async def test_only_signed_in_operators_start_and_see_jobs(tmp_path: Path) -> None:
    with new_job(Home(tmp_path).jobs, "share") as (folder, _):
        update_record(folder, has_ended=True, error="no <b>tor")
    async with served(tmp_path) as (client, accounts, _):
        token = {"authorization": f"Bearer {accounts.issue_token('all', frozenset(Scope))}"}
        for path in (*FORMS, *BUTTONS):
            assert (await client.post(path, headers=token)).status_code == 403, path
        assert "&lt;b&gt;tor" not in (await client.get("/remote", headers=token)).text
        for role in ROLES.keys() - {"operator"}:
            csrf = await signed_in(client, accounts, role)
            for path in (*FORMS, *BUTTONS, DELETE):
                assert (await client.post(path, data={"csrf": csrf})).status_code == 403, (role, path)
            for path in (*FORMS, DELETE):
                assert (await client.get(path)).status_code == 403, (role, path)
            video = await client.get(f"/sessions/{'ab' * 32}/video.mp4")
            assert (video.status_code == 403) == (Scope.WATCH not in ROLES[role])
            assert "&lt;b&gt;tor" not in (await client.get("/remote")).text
        csrf = await signed_in(client, accounts)
        for path in FORMS:
            assert REACHES_DAEMON in (await client.post(path, data={"csrf": csrf})).text
        assert "No &lt;b&gt;tor." in (await client.get("/remote")).text
        await client.post("/remote/job", data={"csrf": csrf, "do": "dismiss", "job": folder.name})
        assert "&lt;b&gt;tor" not in (await client.get("/remote")).text


async def test_cause_of_a_warning_is_in_view_although_its_fix_is_a_command(tmp_path):
    warning = "the disk will be full in about 9 minutes: run `lucid-node delete`"
    with new_job(Home(tmp_path).jobs, "record") as (folder, _):
        update_record(folder, warnings=[warning])
        async with served(tmp_path) as (client, accounts, _):
            await signed_in(client, accounts)
            unfolded = (await client.get("/remote")).text.partition('class="notice"')[2].partition("<details")[0]
    assert "The disk will be full in about 9 minutes." in unfolded
    assert "lucid-node" not in unfolded


async def test_a_web_ui_with_an_onion_service_requires_a_code_whatever_the_host(tmp_path: Path) -> None:
    Home(tmp_path).settings.write_text(f'[web]\nreader = "{"A" * 52}"\n')
    async with served(tmp_path) as (client, accounts, _):
        csrf = await signed_in(client, accounts)
        for path in (*FORMS, "/remote/recording"):
            refused = await client.post(path, data={"csrf": csrf, "do": "resume"})
            assert (refused.status_code, "This needs an account" in refused.text) == (409, True)
        assert "is not being recorded" in (await client.post(BUTTONS[0], data={"csrf": csrf, "do": "stop"})).text
        secret, step = accounts.add("ann", "operator", b"correct horse"), int(time.time()) // STEP_S
        await client.post("/login", data={"name": "ann", "passphrase": "correct horse", "code": code_at(secret, step)})
        csrf = csrf_of(await client.get(FORMS[0]))
        for code, is_accepted in (("", False), (code_at(secret, step + 1), True)):
            answer = await client.post(FORMS[0], data={"csrf": csrf, "code": code})
            assert (REACHES_DAEMON in answer.text) == is_accepted


async def test_a_guest_with_the_mouse_cannot_start_sharing_anew(tmp_path: Path) -> None:
    async with served(tmp_path) as (client, accounts, node):
        sent = {"csrf": await signed_in(client, accounts)}
        away = DESK | {"guests": [], "allowed": [], "guest_list": [LISTED | {"state": "away", "rights": ["keyboard"]}]}
        for node.shared in ([DESK], [away]):
            assert "Revoke these permissions first" in (await client.post("/remote/share", data=sent)).text
        node.shared = [DESK | {"allowed": ["upload"]}]
        assert REACHES_DAEMON in (await client.post("/remote/share", data=sent)).text
        assert "no such policy" in (await client.post("/remote/share", data=sent | {"policy": "../vault"})).text


def test_only_a_share_from_the_form_asks_for_admission(tmp_path: Path) -> None:
    from_form = jobs._arguments(Home(tmp_path), "share", defaultdict(str))
    assert [job_request(sent).request.admit for sent in (from_form, {"command": "share"})] == ["ask", "auto"]


async def test_a_node_without_a_display_explains_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("DISPLAY")
    async with served(tmp_path) as (client, accounts, _):
        await signed_in(client, accounts)
        record, share = [(await client.get(path)).text for path in FORMS[:2]]
        assert ("started without a display" in record, "Start recording" in record) == (True, False)
        assert ('value="isolated" checked' in share, 'value="screen"' in share) == (True, False)
        monkeypatch.setenv("NOTIFY_SOCKET", "/run/systemd/notify")
        for path in FORMS[:2]:
            page = (await client.get(path)).text
            assert ("runs as a system service" in page, f'action="{path}"' in page) == (True, False)


async def test_one_declaration_adds_an_option_everywhere(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    declared = options.JobOption("audit", {"record": "keep a trail"}, description="A trail.", label="Keep a trail")
    rate = options.JobOption("fps", {"record": "the rate"}, description="A rate.", label="Frame rate", parse=int)
    extended = (*options.JOB_OPTIONS, declared, rate)
    for module in (options, calls):
        monkeypatch.setattr(module, "JOB_OPTIONS", extended)
    command = CommandParser(prog="lucid-node record")
    add_job_options(command, "record")
    typed = command.parse_args(["--audit", "--fps", "7"])
    assert (typed.audit, typed.fps) == (True, 7)
    arguments = {field.name: (field.description, field.required) for field in fields_of(calls._arguments_type())}
    assert (arguments["audit"], arguments["fps"]) == (("A trail.", False), ("A rate.", False))
    async with served(tmp_path) as (client, accounts, _):
        await signed_in(client, accounts)
        record, share = [(await client.get(path)).text for path in FORMS[:2]]
    assert ('type="checkbox" name="audit"' in record, 'Frame rate</span>\n<input name="fps"' in record) == (True, True)
    assert 'name="fps"' not in share
    sent = jobs._arguments(Home(tmp_path), "record", defaultdict(str, audit="1", fps="7"))
    assert job_request(sent) == RecordRequest(audit=True, fps=7)
