"""A firm's archive with more sessions than any page holds: from three workstations, through a drop, and its own."""

import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

import httpx
import pytest
import trio

from node.home.data_directory import Home
from node.sessions.open_home import open_store
from node.store.chunks.files import ChunkFiles
from node.wallet.passphrases import unlock
from node.web.accounts import Accounts, Scope
from tests.node.computers import Computer
from tests.node.proofs.long_recordings import record_desktop
from tests.node.sessions.stored_sessions import store_session
from tests.pipeline.sessions import Made
from tests.showcase import VISITS, sealed_visit
from tests.system.homes import typed_here
from tests.system.standalone_node import with_web_ui

DAY_MS = 86_400_000
QUARTER = tuple(int(datetime(2025, month, 1, tzinfo=UTC).timestamp()) * 1000 for month in (4, 7))
_SOURCES = ("ann", "bob", "cy")
_STARTS = {
    # The second of ann's sessions runs into the quarter, and the last starts just after it.
    "ann": [
        QUARTER[0] - DAY_MS,
        QUARTER[0] - 60_000,
        *(QUARTER[0] + 3 * day * DAY_MS for day in range(1, 27)),
        QUARTER[1],
    ],
    "bob": [QUARTER[0] + (10 * day + 1) * DAY_MS for day in range(3)],
    "office": [QUARTER[0] + 2 * DAY_MS],
}


@dataclass(frozen=True)
class Recording:
    """What a test knows about a session without asking Lucid."""

    session: str
    workstation: str
    started: int
    ended: int
    guests: tuple[str, ...]
    files: tuple[bytes, ...]

    @property
    def is_in_quarter(self) -> bool:
        return self.started < QUARTER[1] and self.ended >= QUARTER[0]


@dataclass(frozen=True)
class Firm:
    """The archive. Every session has a label with the word "shift" and its workstation's name in capitals."""

    home: Home
    recordings: list[Recording]
    keys: dict[str, str]

    def of(self, workstation: str) -> list[str]:
        return [each.session for each in self.recordings if each.workstation == workstation]

    def quarter_of(self, workstation: str) -> list[str]:
        return [each.session for each in self.recordings if each.workstation == workstation and each.is_in_quarter]

    def damage(self, session: str) -> None:
        """Overwrite a session's chunks."""
        names = {file.hex() for each in self.recordings if each.session == session for file in each.files}
        chunks = [file for file in self.home.chunks.rglob("*") if file.name in names]
        assert chunks
        for file in chunks:
            file.write_bytes(bytes(file.stat().st_size))

    def terminal(self, capsys) -> Computer:
        return Computer(self.home.path, capsys, is_new=False)

    @asynccontextmanager
    async def program(self, name: str, workstation: str = "") -> AsyncIterator[httpx.AsyncClient]:
        """Yield a client whose token has every scope, for one workstation or for all."""
        limit = frozenset({self.keys[workstation]}) if workstation else None
        token = Accounts(self.home.web).issue_token(name, frozenset(Scope), limit)
        async with self.client(headers={"authorization": f"Bearer {token}"}) as client:
            yield client

    def client(self, **options) -> httpx.AsyncClient:
        return httpx.AsyncClient(base_url=f"http://{self.home.config().web_listen}", timeout=120, **options)


async def _record(home: Home, name: str) -> list[Recording]:
    secrets, recordings = unlock(home, None), []
    async with open_store(home) as store:
        for number, started in enumerate(_STARTS[name]):
            visit = VISITS[number % 3]
            made = sealed_visit(secrets, visit, f"{name} {number}", started)
            for chunk in made.chunks:
                ChunkFiles(home.chunks).put(chunk.file, memoryview(made.read(chunk)))
            await store_session(store, made)
            recordings.append(_known(made, name, visit.guests))
    return recordings


def _known(made: Made, workstation: str, guests: tuple[str, ...] = ()) -> Recording:
    files = tuple(chunk.file for chunk in made.chunks)
    return Recording(made.opening.session.hex(), workstation, made.opening.started, made.manifest.ended, guests, files)


def build_firm(folder: Path) -> Firm:
    """Create the archive and its workstations in a directory."""
    (drop := folder / "drop").mkdir()
    homes = {name: Home(folder / name) for name in (*_STARTS, "cy")}
    for home in homes.values():
        typed_here(home.path, "init", "--insecure-plaintext-keys")
    keys = {name: home.node_id.read_text().strip() for name, home in homes.items()}
    recordings = [recording for name in _STARTS for recording in trio.run(_record, homes[name], name)]
    # These come from the real recorder, and all start at the same time, before the quarter.
    recorded = [_known(record_desktop(seed, 20, homes["cy"]), "cy") for seed in range(3)]
    recordings += sorted(recorded, key=lambda each: each.session)
    firm = Firm(homes["office"], recordings, keys)
    for name in _SOURCES:
        typed_here(homes[name].path, "archive", "add", keys["office"], "--to", str(drop))
        typed_here(firm.home.path, "archive", "accept", name, keys[name], "--from", str(drop))
        typed_here(homes[name].path, "archive", "send", "--all", "--yes")
    typed_here(firm.home.path, "archive", "collect")
    for name in _SOURCES:
        typed_here(firm.home.path, "archive", "remove", name)  # so that no copy of the archive uses the drop
    for name in homes:
        typed_here(firm.home.path, "label", *firm.of(name), f"{name.upper()} shift")
    return firm


@pytest.fixture(scope="module")
def built_firm(tmp_path_factory) -> Firm:
    return build_firm(tmp_path_factory.mktemp("firm"))


@pytest.fixture
def firm(built_firm: Firm, node_folder: Path) -> Firm:
    """A copy of the archive that a test may change."""
    shutil.copytree(built_firm.home.path, node_folder / "office")
    return Firm(with_web_ui(Home(node_folder / "office")), built_firm.recordings, built_firm.keys)
