"""A damaged credential or device record admits nobody and affects no other, and a failed write is reported."""

import errno
import os
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import Mock, patch

import httpx
import pytest
import trio

from consensus.ids import SessionId
from consensus.signing import KeyPair
from node.access.devices import REVOKED, AccessEditor
from node.access.listening.listener import AccessListener
from node.access.machine.diagnosis import check_unattended_access
from node.access.managing.actions import revoke_device, turn_off
from node.admin_log.entries import SUCCEEDED, AdminEvent
from node.admin_log.verification import verify_folder
from node.admin_log.writer import AdminLog
from node.cli import main
from node.commands.desktop.connect import _read_invitation
from node.exits import CheckFailedError, UnavailableError
from node.files.failures import load_failures
from node.files.state_file import DamagedFileError
from node.health.check_home import check_state_files
from node.jobs.directory import dismiss_job, new_job, stored_jobs, update_record
from node.sessions.recording.journal_lock import recording_lock
from node.sharing.guest.machines import save_machine
from node.sharing.host.takeover import take_over_display
from node.sharing.protocol import GUESTS
from node.web.accounts import ROLES, Accounts, Scope
from node.web.auth import COOKIE
from pipeline.clock import wall_ms
from tests.node.access.machine import add, new_home
from tests.node.web.application import new_app

pytestmark = pytest.mark.component
PASSPHRASE = b"correct horse"
EVENT = AdminEvent("account:ann", "web", "hold", SUCCEEDED, {})


@pytest.fixture
def home(tmp_path):
    return new_home(tmp_path / "home")


@pytest.fixture
def accounts(home):
    accounts = Accounts(home.web)
    accounts.add("ann", "operator", PASSPHRASE)
    return accounts


@contextmanager
def denied(method, folder):
    """Make a method of Path fail in a directory. File modes would not stop root."""
    original = getattr(Path, method)

    def guarded(path, *arguments, **options):
        if path.parent == folder:
            raise PermissionError(errno.EACCES, "Permission denied", str(path))
        return original(path, *arguments, **options)

    with patch.object(Path, method, guarded):
        yield


@pytest.mark.parametrize("content", [b"", b"{}", b"[]", b"\xff", b'{"name": 1, "until": "soon"}'])
def test_damaged_files_are_named_and_affect_no_other(home, accounts, content, capsys):
    kinds = ("accounts", "links", "local", "logins", "proofs", "recovery", "tokens")
    files = [home.web / kind / "account" for kind in kinds]
    files += [home.jobs / "a" / "record", home.agreements / ("a" * 64), home.policies / "a.policy", home.machines]
    for file in files:
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(content)
    for role, scopes in ROLES.items():
        assert accounts.visitor(accounts.redeem_link(accounts.create_link(role))).scopes == scopes
        assert accounts.program(accounts.issue_token(role, scopes)).scopes == scopes
    with pytest.raises(DamagedFileError):
        accounts.create_local_link()
    assert accounts.sign_in("ann", PASSPHRASE, accounts.new_recovery_codes("ann")[0])
    assert accounts.session_of_link(accounts.link_proof("ab")) == "ab"
    assert stored_jobs(home.jobs) == []
    for command in ("web token list", "web account list", "grants"):
        assert main(["--home", str(home.path), *command.split()]) == 0
        assert "is damaged" in capsys.readouterr().err
    findings = str([*check_state_files(home)])
    assert [file for file in files if f"rm {file}" not in findings] == []


def test_damaged_operator_cannot_be_replaced_without_a_code(home, accounts):
    login = accounts.login_for("ann")
    file = home.web / "accounts" / "ann"
    file.write_text(file.read_text().replace("operator", "operatos"))
    assert accounts.visitor(login) is None
    accounts.set_local_account("ann")
    for action in (accounts.operators, accounts.create_local_link):
        with pytest.raises(DamagedFileError):
            action()
    accounts.remove("ann")
    assert accounts.operators() == []


def test_damaged_recovery_code_does_not_outlast_its_replacement(home, accounts):
    code, *_ = accounts.new_recovery_codes("ann")
    for file in (home.web / "recovery").iterdir():
        file.write_bytes(b"")
    accounts.new_recovery_codes("ann")
    with pytest.raises(CheckFailedError):
        accounts.sign_in("ann", PASSPHRASE, code)


def test_revocation_that_misses_an_unreadable_credential_fails(home, accounts):
    accounts.login_for("ann")
    accounts.link_proof("ab")
    accounts.new_recovery_codes("ann")
    accounts.issue_token("ci", frozenset(Scope))
    for kind, revoke in {
        "logins": lambda: accounts.change_passphrase("ann", PASSPHRASE, b"another horse"),
        "proofs": lambda: accounts.unlink_proof("ab"),
        "recovery": lambda: accounts.new_recovery_codes("ann"),
        "tokens": lambda: accounts.revoke("ci"),
    }.items():
        with denied("read_bytes", home.web / kind), pytest.raises(DamagedFileError, match="chmod"):
            revoke()
        revoke()


async def test_page_names_a_file_that_cannot_be_read(home, accounts):
    home.policies.mkdir()
    transport = httpx.ASGITransport(new_app(home))
    async with httpx.AsyncClient(transport=transport, base_url="http://127.0.0.1:8080") as client:
        await client.post(f"/link/{accounts.create_link('operator')}")
        with denied("iterdir", home.path):
            response = await client.get("/policies")
    assert response.status_code == 503
    assert f"{home.policies}: permission denied" in response.text


def visited_listener(home):
    visit = Mock(device=add(home).device)
    return AccessListener(home, Mock(), Mock(), Mock(devices=[]), Mock(running=[visit]), 0, wall_ms), visit


def test_guest_is_told_of_a_revocation_that_is_half_stored(home):
    listener, visit = visited_listener(home)
    with patch.object(AccessEditor, "save", lambda *_: listener.apply()):
        revoke_device(home, "laptop")
    visit.end.assert_called_once_with(REVOKED)


def test_unreadable_confirmations_end_the_visit_but_not_the_listener(home):
    listener, visit = visited_listener(home)
    with denied("exists", home.access_confirmed):
        assert listener.apply() is None
    visit.end.assert_called_once_with(listener.problem)
    assert listener.apply() is not None


def test_removed_device_record_is_reported_while_access_is_on(home):
    home.access.unlink()
    assert f"{home.access} is missing" in str([*check_unattended_access(home, is_offline=True)])
    turn_off(home)
    assert [*check_unattended_access(home, is_offline=True)] == []


def test_damaged_machines_are_not_overwritten_and_links_still_work(home):
    link = add(home).link
    home.machines.write_bytes(b"damaged")
    with pytest.raises(DamagedFileError):
        save_machine(home, "server", link.text())
    assert _read_invitation(link.text(), home) == link


def test_lost_log_entry_is_reported_until_the_next_is_stored(home):
    with patch.object(os, "fdatasync", side_effect=OSError(errno.EIO, "I/O error")):
        assert AdminLog(home.admin_log).try_append(EVENT) is None
    assert "disk I/O error" in load_failures(home.path)["admin-log"]
    AdminLog(home.admin_log).append(EVENT)
    assert load_failures(home.path) == {}


def test_damaged_node_id_is_not_taken_for_a_forged_log(home):
    AdminLog(home.admin_log, KeyPair.from_seed(bytes(32))).append(EVENT)
    home.node_id.write_bytes(b"")
    (fault,) = verify_folder(home.admin_log, home.node_id).faults
    assert f"{home.node_id} is damaged" in fault


def test_failed_changes_of_a_job_are_reported(home):
    with new_job(home.jobs, "record") as (folder, _), denied("with_name", folder):
        update_record(folder, has_ended=True)
    assert "permission denied" in load_failures(home.path)["jobs"]
    with patch.object(os, "unlink", side_effect=PermissionError()), pytest.raises(UnavailableError):
        dismiss_job(home.jobs, folder.name)


def test_takeover_fails_if_the_older_session_goes_on(home):
    older, newer = (home.journals.ensure(SessionId(bytes([number]) * 32)) for number in range(2))
    (older / GUESTS).touch()
    with recording_lock(older), denied("write_text", older), pytest.raises(UnavailableError, match="cannot be ended"):
        take_over_display(home, newer, ":1", alone=True)


@pytest.mark.parametrize("tail", [".", ">", " ", ").", "_", "\u200b", " thanks"])
def test_links_survive_the_text_after_them(home, tail):
    accounts = Accounts(home.web)
    assert accounts.session_of_link(accounts.link_proof("ab") + tail) == "ab"
    link = accounts.create_link("observer")
    with pytest.raises(CheckFailedError):
        accounts.redeem_link(link[:-2] + tail)
    assert accounts.visitor(accounts.redeem_link(link + tail))
    with pytest.raises(CheckFailedError):
        accounts.redeem_link(link)


def test_pages_load_and_name_the_damaged_file(home, accounts):
    headers = {"cookie": f"{COOKIE}-8080={accounts.login_for('ann')}"}
    client = httpx.AsyncClient(
        transport=httpx.ASGITransport(new_app(home)), base_url="http://127.0.0.1:8080", headers=headers
    )
    files = {f"/settings/{kind}": home.web / kind / "bob" for kind in ("accounts", "tokens")} | {"/": home.settings}
    for path, file in files.items():
        file.parent.mkdir(exist_ok=True)
        file.write_bytes(b"[")
        response = trio.run(client.get, path)
        assert response.status_code == 200
        assert str(file) in response.text


def test_full_disk_keeps_its_identifier_in_the_api(home):
    client = httpx.AsyncClient(
        transport=httpx.ASGITransport(new_app(home)),
        base_url="http://127.0.0.1:8080",
        headers={"authorization": "Bearer token"},
    )
    with patch.object(Accounts, "program", side_effect=OSError(errno.ENOSPC, "full", "file")):
        assert trio.run(client.get, "/api/v1/sessions").json()["error_id"] == "disk_full"
