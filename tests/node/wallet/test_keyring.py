"""Remembering the passphrase with a real GNOME Keyring, and keeping that from guests' desktops."""

import os
import signal
import socket
import subprocess
from pathlib import Path

import pytest
import trio
from secretstorage.util import unlock_objects

from node.commands.getting_started import open_at_login
from node.exits import UnavailableError, UsageError
from node.jobs.at_login import unlock_unattended
from node.jobs.start_at_login import login_start, unattended_passphrase
from node.virtual_desktops.sandbox.contents import ISOLATED, WITH_OWNERS_FILES
from node.virtual_desktops.sandbox.enclosure import open_enclosure
from node.virtual_desktops.sandbox.mounts import SandboxPlan, private_paths
from node.wallet import secret_service
from node.wallet.keyring import forget_passphrase, recall_passphrase, remember_passphrase, update_passphrase
from node.wallet.vault import WrongPassphraseError
from tests.node.wallet.gnome_keyring import private_login

pytestmark = [pytest.mark.component, pytest.mark.extended]
PHRASE = b"a horse in the rain"
REMEMBER = ("keys", "seal-tpm", "--keyring", "--passphrase-file", "phrase")
FORGET = ("keys", "seal-tpm", "--keyring", "--remove")
LIST_KEYRINGS = (
    *("dbus-send", "--session", "--print-reply", "--dest=org.freedesktop.secrets", "/org/freedesktop/secrets"),
    *("org.freedesktop.DBus.Properties.Get", "string:org.freedesktop.Secret.Service", "string:Collections"),
)
PROBE = """
ask() { dbus-send --bus="$1" --print-reply --dest=org.freedesktop.secrets / org.freedesktop.DBus.Peer.Ping >&2; }
ask "unix:path=$0/bus" && echo bus
ask "unix:abstract=$0/bus" && echo abstract
test -S "$0/run/keyring/control" && echo control
test -r "$0/home/.local/share/keyrings/login.keyring" && echo files
touch "$0/home/.local/share/keyrings/planted" && echo writable
test -r "$1" && echo passphrase
echo done
"""


@pytest.fixture
async def login(login_home, monkeypatch):
    async with private_login(monkeypatch) as session:
        yield session


@pytest.fixture
def command(run_command):
    return lambda *words: trio.to_thread.run_sync(run_command, *words)


async def test_the_next_login_unlocks_until_the_passphrase_is_forgotten(login_home, command, login):
    async with login.keyring():
        for _ in range(2):
            assert await command(*REMEMBER) == (0, {"sealed": True})
        (secret,) = login.secrets()
    assert PHRASE not in secret + bytes.fromhex(secret.decode()) + login_home.keyring.read_bytes()
    assert login_home.keyring.stat().st_mode & 0o777 == 0o600
    assert (login_start(login_home).entry.exists(), login_start(login_home).needs_unlock) == (True, False)
    async with login.keyring():
        assert unattended_passphrase(login_home, None) == PHRASE
        assert unlock_unattended(login_home, None).masters
        assert await command(*FORGET) == (0, {"sealed": False})
        assert (login.secrets(), login_home.keyring.exists(), login_start(login_home).needs_unlock) == ([], False, True)


async def test_commands_still_need_the_passphrase(login_home, command, login):
    async with login.keyring():
        remember_passphrase(login_home, PHRASE)
        for words in (
            ("export", "--out", "keys.backup", "--export-passphrase-file", "phrase"),
            ("change-passphrase", "--new-passphrase-file", "phrase"),
            ("rotate",),
            ("seal-tpm",),
        ):
            code, result = await command("keys", *words)
            assert (code, "is locked" in result["error"]) == (2, True), words


async def test_a_locked_keyring_opens_no_dialog_and_follows_a_change(login_home, command, login):
    Path("new").write_text("another horse")
    async with login.keyring():
        remember_passphrase(login_home, PHRASE)
        login.lock()
        with pytest.raises(UsageError, match="the keys are locked"):
            unattended_passphrase(login_home, None)
        assert "keyring is locked" in (await command(*REMEMBER))[1]["error"]
        with pytest.raises(UnavailableError, match="is locked"), secret_service._connection() as connection:
            unlock_objects(connection, ["/org/freedesktop/secrets/collection/login"])
        change = ("keys", "change-passphrase", "--passphrase-file", "phrase", "--new-passphrase-file", "new")
        assert (await command(*change))[0] == 0
    async with login.keyring():
        assert unattended_passphrase(login_home, None) == b"another horse"
        login.lock()
        assert (await command(*FORGET))[0] == 0
    async with login.keyring():
        assert recall_passphrase(login_home) is None


async def test_a_missing_stale_or_hanging_keyring_leaves_the_keys_locked(login_home, command, login, monkeypatch):
    assert "has no keyring" in (await command(*REMEMBER))[1]["error"]
    assert (login_home.keyring.exists(), login_start(login_home).command) == (False, None)
    async with login.keyring() as daemon:
        remember_passphrase(login_home, b"an earlier passphrase")
        with pytest.raises(WrongPassphraseError):
            unattended_passphrase(login_home, None)
        for secret in (b"00" * 32, b"00", b"\xff"):
            secret_service.store_secret(login_home.path, secret)
            assert recall_passphrase(login_home) is None
        remember_passphrase(login_home, PHRASE)
        daemon.signal(signal.SIGSTOP)
        await trio.to_thread.run_sync(os.waitid, os.P_PID, daemon.pid, os.WSTOPPED)
        monkeypatch.setattr(secret_service, "TIMEOUT_S", 0.2)
        assert recall_passphrase(login_home) is None
    for address in (f"unix:path={login.folder}/bus", "unix:path=/nonexistent", "disabled:", "autolaunch:a=b"):
        monkeypatch.setenv("DBUS_SESSION_BUS_ADDRESS", address)
        assert recall_passphrase(login_home) is None


async def test_the_question_at_login_closes_when_the_keyring_opens(login_home, login, monkeypatch):
    async with login.keyring():
        remember_passphrase(login_home, PHRASE)
    monkeypatch.setattr(open_at_login, "POLL_S", 0.05)

    async def open_keyring_instead(*_question):
        async with login.keyring():
            await trio.sleep_forever()

    monkeypatch.setattr(open_at_login, "ask_at_login", open_keyring_instead)
    with trio.fail_after(120):
        assert await open_at_login._ask_to_unlock(login_home, True) == "keyring"


def test_the_keyring_is_not_contacted_without_consent(login_home, tmp_path):
    with socket.socket(socket.AF_UNIX) as bus:
        bus.bind("no-bus")  # the address that `home` sets
        bus.listen()
        bus.setblocking(False)
        with pytest.raises(UsageError):
            unattended_passphrase(login_home, None)
        update_passphrase(login_home, PHRASE)
        forget_passphrase(login_home)
        with pytest.raises(BlockingIOError):
            bus.accept()


async def test_guests_desktops_cannot_reach_the_keyring(login_home, login):
    def reached(prefix):
        words = [*prefix, "sh", "-c", PROBE, login.folder, login_home.keyring]
        *ways, last = subprocess.run(words, capture_output=True, text=True, timeout=120, check=True).stdout.split()
        assert last == "done"
        return set(ways)

    async with login.keyring():
        remember_passphrase(login_home, PHRASE)
        assert reached([]) == {"bus", "abstract", "control", "files", "writable", "passphrase"}
        secrets = private_paths(login_home.path)
        async with open_enclosure(SandboxPlan(WITH_OWNERS_FILES, secrets, transfers=login.folder), print) as enclosure:
            assert reached(enclosure.program_command()) == set()
            second_keyring = [*enclosure.program_command(), "dbus-run-session", "--", *LIST_KEYRINGS]
            listed = subprocess.run(second_keyring, capture_output=True, text=True, timeout=120, check=True).stdout
            assert ("collection/session" in listed, "collection/login" in listed) == (True, False)
        async with open_enclosure(SandboxPlan(ISOLATED, secrets), print) as enclosure:
            assert reached(enclosure.program_command()) == set()
        if os.geteuid() == 0:  # only root can become another account
            assert reached(["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"]) == set()
