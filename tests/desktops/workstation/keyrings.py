"""Unlocking at login with KWallet and KeePassXC. tests/node/wallet/test_keyring.py has GNOME Keyring."""

import os
from base64 import b64decode
from contextlib import asynccontextmanager
from pathlib import Path
from uuid import UUID

import pytest
import trio
from jeepney import DBusAddress, new_method_call

from node.home.data_directory import Home
from node.virtual_desktops.x_server import virtual_display
from node.wallet.keyring import forget_passphrase, recall_passphrase, remember_passphrase
from pipeline.child import child
from tests.desktops.bus import open_bus
from tests.node.wallet.gnome_keyring import private_login
from tests.system.waiting import awaited
from tests.system.windows import window_manager
from tests.windowed import xdotool

SECRETS = "org.freedesktop.secrets"
KEEPASSXC = "org.keepassxc.KeePassXC.MainWindow"
WALLET = "org.kde.kwalletd6", "/modules/kwalletd6"


@pytest.fixture
async def login(monkeypatch):
    async with private_login(monkeypatch) as session, virtual_display(1024, 768) as display, window_manager(display):
        monkeypatch.setenv("DISPLAY", display)
        monkeypatch.chdir(Path.home())
        yield session


@asynccontextmanager
async def kwallet(login):
    Path(".local/share/kwalletd").mkdir(parents=True, exist_ok=True)
    Path(".config").mkdir(exist_ok=True)
    Path(".config/kwalletrc").write_text("[Wallet]\nFirst Use=false\n")
    async with open_bus(os.environ["DBUS_SESSION_BUS_ADDRESS"]) as bus, child(["kwalletd6"], stderr=2):
        for name in (SECRETS, WALLET[0]):
            await awaited(name, lambda name=name: bus.has(name))
        address = DBusAddress(WALLET[1], WALLET[0], "org.kde.KWallet")
        await bus.router.send(new_method_call(address, "pamOpen", "sayi", ("kdewallet", b"h" * 56, 0)))  # as PAM does
        assert await bus.call(*WALLET, "org.kde.KWallet.isOpen", "s", "kdewallet") == (True,)
        yield
        await bus.call(*WALLET, "org.kde.KWallet.close", "sb", "kdewallet", True)


@asynccontextmanager
async def keepassxc(login, *, confirms=False):
    if not Path("keys.kdbx").exists():
        await create_database()
    options = f"Enabled=true\nConfirmAccessItem={str(confirms).lower()}\nConfirmDeleteItem=false"
    Path("keepassxc.ini").write_text(f"[General]\nConfigVersion=2\nSingleInstance=false\n[FdoSecrets]\n{options}\n")
    command = ["keepassxc", "--config", "keepassxc.ini"]  # 2.7.10 crashes with --pw-stdin
    async with open_bus(os.environ["DBUS_SESSION_BUS_ADDRESS"]) as bus, child(command, stderr=2):
        await xdotool(os.environ["DISPLAY"], "search", "--sync", "--onlyvisible", "--class", "KeePassXC")
        await bus.call(KEEPASSXC, "/keepassxc", f"{KEEPASSXC}.openDatabase", "ss", "keys.kdbx", "secret")
        await awaited("KeePassXC", login.is_unlocked)
        before = Path("keys.kdbx").read_bytes(), login.count_entries()
        yield
        if login.count_entries() != before[1]:
            await awaited("saved database", lambda: Path("keys.kdbx").read_bytes() != before[0])


async def create_database():
    """Create a database whose root group is offered through the Secret Service."""
    group = "AAAAAAAAAAAAAAAAAAAAAQ=="
    Path("keys.xml").write_text(
        "<KeePassFile><Meta><CustomData><Item><Key>FDO_SECRETS_EXPOSED_GROUP</Key>"
        f"<Value>{{{UUID(bytes=b64decode(group))}}}</Value></Item></CustomData></Meta>"
        f"<Root><Group><UUID>{group}</UUID><Name>Root</Name></Group></Root></KeePassFile>"
    )
    await trio.run_process(
        ["keepassxc-cli", "import", "-p", "-t", "100", "keys.xml", "keys.kdbx"], stdin=b"secret\n" * 2
    )


@pytest.mark.parametrize("keyring", [kwallet, keepassxc])
async def test_open_keyring_works_before_any_other_program_has_used_it(keyring, login, tmp_path):
    home = Home(tmp_path)
    async with keyring(login):  # the first login creates it
        pass
    async with keyring(login):
        remember_passphrase(home, b"first")
    async with keyring(login):
        assert recall_passphrase(home) == b"first"
        remember_passphrase(home, b"second")
        assert (recall_passphrase(home), login.count_entries()) == (b"second", 1)
        forget_passphrase(home)
        assert login.count_entries() == 0


async def test_owner_confirms_the_access_in_keepassxc(login, nursery, tmp_path):
    async def allow():
        dialog = ["search", "--sync", "--onlyvisible", "--name", "Access Request", "windowactivate", "--sync"]
        await xdotool(os.environ["DISPLAY"], *dialog)
        await xdotool(os.environ["DISPLAY"], "key", "Return")

    home = Home(tmp_path)
    async with keepassxc(login, confirms=True):
        remember_passphrase(home, b"phrase")
        nursery.start_soon(allow)
        assert await trio.to_thread.run_sync(recall_passphrase, home) == b"phrase"
