"""The launcher's pages: who may use them, the order of their steps, and what they refuse."""

import errno
import os
import re
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from unittest.mock import Mock

import httpx
import pytest
import trio

from node.cli import main
from node.exits import UnavailableError
from node.home.data_directory import Home
from node.home.trial_restore import is_trial
from node.jobs.start_at_login import login_start
from node.sessions.keys.key_export import import_export
from node.sessions.keys.key_restore_test import load_key_test
from node.wallet.new_home import create_home
from node.wallet.sign_in_factors import STEP_S, code_at
from node.wallet.vault import Secrets, seal_vault
from node.web.accounts import Accounts, Scope
from node.web.app import make_app
from node.web.setup.background import BackgroundDaemon
from node.web.setup.server import SetupServer
from node.web.setup.steps import SetupStep, SetupSteps
from tests.showcase import recent_starts, store_visits
from tests.system.homes import typed, typed_here
from tests.system.waiting import wait_blocking

pytestmark = pytest.mark.component

PHRASE = "a long passphrase"
FORMS = ("create", "export", "check", "account", "skip/backup", "finish", "unlock", "restore", "restore/finish")


class RecordedDaemon(BackgroundDaemon):
    """Records the passphrases instead of starting a process. tests/system/test_launcher.py starts a real one."""

    def __init__(self, home: Home) -> None:
        super().__init__(home)
        self.started = list[bytes | None]()

    def start(self, phrase: bytes | None) -> None:
        self.started.append(phrase)


@pytest.fixture
def home(tmp_path: Path) -> Home:
    return Home(tmp_path / "home")


def _client(app: object, host: str = "127.0.0.1") -> httpx.AsyncClient:
    transport = httpx.ASGITransport(app)  # type: ignore[arg-type]
    return httpx.AsyncClient(transport=transport, base_url=f"http://{host}")


@asynccontextmanager
async def _signed_in(
    app: object, link: str, host: str = "127.0.0.1", page: str = "/setup"
) -> AsyncIterator[httpx.AsyncClient]:
    async with _client(app, host) as person:
        assert (await person.post(link)).status_code == 303
        csrf = re.search(r'name="csrf" value="(\w+)"', (await person.get(page)).text)
        assert csrf is not None
        person.headers["x-csrf"] = csrf[1]
        yield person


async def test_set_up_refuses_bad_input_at_each_step(home: Home, tmp_path: Path) -> None:
    daemon = RecordedDaemon(home)
    steps = SetupSteps(home, daemon, SetupStep.CREATE)
    server = SetupServer(steps, tmp_path / "logins")
    async with _signed_in(server.app, server.create_link()) as person:

        async def refused(form: str, words: str, file: bytes | None = None, **fields: str) -> None:
            before = steps.step
            files = None if file is None else {"export": ("keys", file)}
            answer = await person.post(f"/setup/{form}", data=fields, files=files)
            assert (answer.status_code in {400, 403}, words in answer.text, steps.step) == (True, True, before)

        async def ignored(form: str, **fields: str) -> None:
            before = steps.step
            answer = await person.post(f"/setup/{form}", data=fields)
            assert (answer.status_code, answer.headers["location"], steps.step) == (303, "/setup", before)

        for form in FORMS[1:]:
            await ignored(form)
        await refused("create", "differ", passphrase=PHRASE, again="another one")
        await refused("create", "at least 8 characters", passphrase="short", again="short")
        assert not home.path.exists()
        await person.post("/setup/create", data={"passphrase": PHRASE, "again": PHRASE})
        await ignored("create", passphrase=PHRASE, again=PHRASE)

        saved = (await person.post("/setup/export")).content
        await refused("check", "not a key backup", b"rubbish", passphrase=PHRASE)
        await refused("check", "passphrase is wrong", saved, passphrase="misremembered")
        await refused("check", "other keys", seal_vault(Secrets.generate(), None), passphrase=PHRASE)
        assert load_key_test(home.drill) is None
        await person.post("/setup/check", data={"passphrase": PHRASE}, files={"export": ("keys", saved)})
        assert load_key_test(home.drill) is not None
        await ignored("export")

        account = {"name": "Ann", "passphrase": PHRASE, "again": PHRASE}
        await refused("account", "code", **account, code="x")
        await refused("account", 'value="Ann"', **account, code="x")
        assert Accounts(home.web).all() == []
        await person.post(
            "/setup/account", data=account | {"code": code_at(steps.totp_secret, int(time.time()) // STEP_S)}
        )
        assert steps.recovery_codes[0] in (await person.get("/setup")).text
        await person.post("/setup/finish")
        await ignored("finish")
    assert daemon.started == [PHRASE.encode()]
    accounts = Accounts(home.web)
    visitor = accounts.visitor(accounts.redeem_link(accounts.create_local_link()))
    assert visitor is not None
    assert (visitor.name, visitor.scopes) == ("ann", frozenset(Scope))
    accounts.remove("ann")
    accounts.add("ann", "operator", b"somebody else's")
    visitor = accounts.visitor(accounts.redeem_link(accounts.create_local_link()))
    assert visitor is not None
    assert visitor.name == ""


async def test_unlocking_needs_the_link_and_is_rate_limited(home: Home, tmp_path: Path) -> None:
    create_home(home, PHRASE.encode())
    daemon = RecordedDaemon(home)
    server = SetupServer(SetupSteps(home, daemon, SetupStep.UNLOCK), tmp_path / "logins")
    link = server.create_link()
    async with _signed_in(server.app, link) as person, _client(server.app) as other:
        assert (await other.post(link)).status_code == 403
        assert (await other.get("/setup")).status_code == 401
        for form in FORMS:
            answer = await other.post(f"/setup/{form}", data={"passphrase": PHRASE})
            assert (answer.status_code, "<form" in answer.text) == (401, False)
        without_csrf = await person.post("/setup/unlock", data={"passphrase": PHRASE}, headers={"x-csrf": "0"})
        assert without_csrf.status_code == 403
        wrong = await person.post("/setup/unlock", data={"passphrase": "misremembered"})
        assert (wrong.status_code, "passphrase is wrong" in wrong.text) == (403, True)
        for _ in range(4):
            server.attempts.take("vault")
        assert (await person.post("/setup/unlock", data={"passphrase": PHRASE})).status_code == 429
    assert daemon.started == []


async def _restore(person: httpx.AsyncClient, **fields: str) -> httpx.Response:
    """Send the restore form, and follow the progress to its end."""
    answer = await person.post("/setup/restore", data={"kind": "directory", "passphrase": PHRASE} | fields)
    while answer.status_code == 303 or "refresh" in answer.headers:
        answer = await person.get("/setup")
    return answer


@pytest.mark.parametrize("before", ["nothing", "settings", "keys", "interruption"])
async def test_backup_is_found_and_restored(before: str, home: Home, tmp_path: Path, monkeypatch) -> None:
    lost, disk, phrase = Home(tmp_path / "lost"), tmp_path / "disk", tmp_path / "phrase"
    phrase.write_text(PHRASE)
    secrets = create_home(lost, PHRASE)
    lost.write_settings({"backup_to": str(tmp_path / "old mount point" / "My backup"), "web_listen": ""})
    await store_visits(lost, secrets, recent_starts(2))
    (backup := disk / "ann" / "My backup").mkdir(parents=True)
    await trio.to_thread.run_sync(
        typed_here, lost.path, "backup", "--to", str(backup), "--passphrase-file", str(phrase)
    )
    monkeypatch.setattr("node.home.disks.mounted_disks", lambda: [disk])
    monkeypatch.setenv("DISPLAY", ":7")
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    monkeypatch.delenv("LUCID_PASSPHRASE_FILE", raising=False)
    if before == "settings":
        home.path.mkdir()
        home.settings.write_text("[record]\nfps = 7\n")
    elif before == "keys":
        import_export(home, secrets, PHRASE.encode())
    daemon = RecordedDaemon(home)
    server = SetupServer(
        SetupSteps(home, daemon, SetupStep.UNLOCK if before == "keys" else SetupStep.CREATE), tmp_path / "l"
    )
    async with _signed_in(server.app, server.create_link()) as person:
        assert "Restore from a backup" in (await person.get("/setup")).text
        await person.post("/setup/restore/choose")
        assert f'name="place" value="{backup}" checked' in (await person.get("/setup")).text
        wrong = (await _restore(person, to=str(backup), passphrase="misremembered")).text
        assert ('id="refusal-passphrase"' in wrong, f'value="{backup}"' in wrong, "misrem" in wrong) == (
            True,
            True,
            False,
        )
        if before == "interruption":
            with monkeypatch.context() as patch:
                patch.setattr(
                    "node.backup.restores.restore._sync_small_files", Mock(side_effect=OSError(errno.ENOSPC, ""))
                )
                failed = (await _restore(person, place=str(backup))).text
            assert ("The disk is full" in failed, "was interrupted" in failed) == (True, True)
        elif before != "keys":
            assert "There is no backup in this place" in (await _restore(person, to=str(disk))).text
        done = (await _restore(person, place=str(backup))).text
        assert ("2 sessions are back" in done, "<code>lucid-node keys rotate</code>" in done) == (True, True)
        assert daemon.started == []
        assert re.search('(?s)name="at_login" value="1" checked.*name="remember"', (await person.get("/setup")).text)
        monkeypatch.setattr("node.wallet.secret_service.store_secret", Mock())
        ticked = {"at_login": "1", "remember": "1"}
        answers = {"nothing": ticked, "settings": ticked | {"replaces": "no"}}
        await person.post("/setup/restore/finish", data=answers.get(before))
    assert bool(login_start(home).command) == home.keyring.exists() == (before == "nothing")
    assert daemon.started == [PHRASE.encode()]
    assert (home.config().backup_to, home.config().web_listen) == (str(backup), "127.0.0.1:8080")
    assert (await typed(home.path, "verify", "last"))["valid"]


def test_failed_start_is_reported_with_its_cause(home: Home) -> None:
    home.create()
    home.settings.write_text("[web]\nlisten = 5\n")
    daemon = BackgroundDaemon(home)
    daemon.start(None)
    with pytest.raises(UnavailableError, match=r"did not start: .*web\.listen"):
        wait_blocking("failure", daemon.sign_in_link)


@pytest.mark.parametrize(
    ("role", "host", "display", "status"),
    [
        ("operator", "127.0.0.1", ":7", 200),
        ("operator", "127.0.0.1", "", 403),
        ("operator", "example.onion", ":7", 403),
        ("reviewer", "127.0.0.1", ":7", 403),
    ],
)
async def test_only_an_operator_at_the_desktop_may_quit(
    home: Home, monkeypatch: pytest.MonkeyPatch, role: str, host: str, display: str, status: int
) -> None:
    home.create()
    monkeypatch.setenv("DISPLAY", display)
    monkeypatch.delenv("WAYLAND_DISPLAY", raising=False)
    monkeypatch.setattr("node.web.pages.quit.LAST_PAGE_S", 0)
    accounts = Accounts(home.web)
    app = make_app(home)
    async with _signed_in(app, f"/link/{accounts.create_link(role)}", host, "/governance") as person:
        assert (await person.post("/quit")).status_code == status
        token = {"authorization": f"Bearer {accounts.issue_token('all', frozenset(Scope))}"}
        assert (await person.post("/quit", headers=token)).status_code == 403


async def test_shared_and_unreadable_disk(home: Home, tmp_path: Path, monkeypatch, capsys) -> None:
    (phrase := tmp_path / "phrase").write_text(PHRASE)
    (backup := tmp_path / "disk" / "Lucid backup").mkdir(parents=True)
    options = ("--to", str(backup), "--passphrase-file", str(phrase))
    for computer in ("desktop", "<laptop>"):
        create_home(Home(tmp_path / computer), PHRASE)
        with monkeypatch.context() as patch:
            patch.setattr("os.uname", Mock(return_value=os.uname_result(("Linux", computer, *os.uname()[2:]))))
            await trio.to_thread.run_sync(typed_here, tmp_path / computer, "backup", *options)
    assert await trio.to_thread.run_sync(main, [*map(str, ("--home", home.path, "backup", "list", *options))]) == 2
    assert re.findall(r"--node \w{8}  (\S+) .*0 sessions", capsys.readouterr().out) == ["<laptop>", "desktop"]
    monkeypatch.setattr("node.home.disks.mounted_disks", lambda: [backup.parent])
    server = SetupServer(SetupSteps(home, RecordedDaemon(home), SetupStep.RESTORE), tmp_path / "logins")
    async with _signed_in(server.app, server.create_link()) as person:
        with monkeypatch.context() as patch:  # root may read any folder
            patch.setattr("os.access", lambda path, _mode: path != backup)
            assert "sudo chown -R" in (await person.get("/setup")).text
            assert "run this in a terminal: sudo chown -R" in (await _restore(person, to=str(backup))).text
        listed = (await _restore(person, to=str(backup))).text
        assert re.findall("<h2><bdi>(.*?)</bdi>", listed) == ["&lt;laptop&gt;", "desktop"]
        await _restore(person, listed=str(backup), node=re.findall(r'name="node" value="(\w+)"', listed)[1])
        assert is_trial(home.backups)
        await person.post("/setup/restore/finish", data={"replaces": "yes"})
    assert (home.vault.read_bytes(), is_trial(home.backups)) == ((tmp_path / "desktop" / "vault").read_bytes(), False)
