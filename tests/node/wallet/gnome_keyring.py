"""A real GNOME Keyring with its own home directory, on a private session bus that can start no real service."""

import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
import secretstorage

from pipeline.child import Child, child
from tests.system.waiting import awaited, until_listening

BUS = """<busconfig><type>session</type><listen>unix:path={0}/bus</listen><listen>unix:abstract={0}/bus</listen>
<servicedir>{0}/services</servicedir><policy context="default">
<allow send_destination="*"/><allow receive_sender="*"/><allow own="*"/></policy></busconfig>"""
PROMPTER = "[D-BUS Service]\nName=org.gnome.keyring.SystemPrompter\nExec=/bin/sh -c 'touch {}/prompted; exit 1'\n"


@dataclass
class Login:
    """A user's session. Its keyring's files outlast each `keyring` block, as they do a logout."""

    folder: Path

    @asynccontextmanager
    async def keyring(self) -> AsyncIterator[Child]:
        assert shutil.which("gnome-keyring-daemon"), "install gnome-keyring to run the extended tests"
        script = 'exec gnome-keyring-daemon --foreground --unlock --components=secrets <"$0/password" >"$0/log" 2>&1'
        await awaited("the end of the last keyring", lambda: not self._is_served())
        async with child(["env", "-u", "DISPLAY", "sh", "-c", script, str(self.folder)]) as daemon:
            await awaited("the keyring", self.is_unlocked)
            yield daemon

    def _is_served(self) -> bool:
        with closing(secretstorage.dbus_init()) as bus:
            return secretstorage.check_service_availability(bus)

    def is_unlocked(self) -> bool:
        with closing(secretstorage.dbus_init()) as bus:
            try:
                return not secretstorage.Collection(bus).is_locked()
            except secretstorage.SecretStorageException:
                return False

    def lock(self) -> None:
        with closing(secretstorage.dbus_init()) as bus:
            secretstorage.Collection(bus).lock()

    def count_entries(self) -> int:
        with closing(secretstorage.dbus_init()) as bus:
            return len([*secretstorage.Collection(bus).search_items({"application": "lucid-node"})])

    def secrets(self) -> list[bytes]:
        with closing(secretstorage.dbus_init()) as bus:
            return [item.get_secret() for item in secretstorage.Collection(bus).get_all_items()]


@asynccontextmanager
async def private_login(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Login]:
    """Make this process part of a new session, and fail if anything in it asks for a keyring dialog."""
    with TemporaryDirectory(prefix="keyring-") as name:  # a socket's path is short
        folder = Path(name)
        for part in ("services", "home", "run"):
            (folder / part).mkdir(mode=0o700)
        (folder / "services/org.gnome.keyring.SystemPrompter.service").write_text(PROMPTER.format(folder))
        (folder / "bus.conf").write_text(BUS.format(folder))
        (folder / "password").write_text("the login password")
        for variable in ("DISPLAY", "WAYLAND_DISPLAY", "XDG_DATA_HOME", "XDG_CACHE_HOME", "GNOME_KEYRING_CONTROL"):
            monkeypatch.delenv(variable, raising=False)
        monkeypatch.setenv("HOME", f"{folder}/home")
        monkeypatch.setenv("XDG_RUNTIME_DIR", f"{folder}/run")
        monkeypatch.setenv("DBUS_SESSION_BUS_ADDRESS", f"unix:path={folder}/bus")
        async with child(["dbus-daemon", "--nofork", f"--config-file={folder}/bus.conf"]):
            await until_listening(folder / "bus")
            yield Login(folder)
        assert not (folder / "prompted").exists()
