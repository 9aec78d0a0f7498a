"""A home opened for writing by the one process that owns its store: the daemon for its life, a command for a moment.

A recorder is a process of its own that never keeps the store (node/control/ledger). It holds a lock on its folder of
journals for as long as it lives, so that nobody closes, or sweeps away, what is still being recorded.
"""

import fcntl
import os
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path

import trio

from consensus.encoding import MalformedError
from consensus.ids import Millis, SessionId
from node.config import Home
from node.exits import UnavailableError
from node.sessions.orphans import Stray, note, sealed_of, strays_of, take_dossiers
from node.sessions.records import Kept, StoreLedger, held_files, load_open, summarise
from node.sessions.spool import is_waiting, take_in
from node.sessions.store_location import engine
from node.sessions.tiers import chunks_of
from node.settings import Config
from node.store import Store
from node.store.disk_full import PatientStore
from node.store.files import ChunkFiles
from node.wallet.vault import Secrets
from pipeline.proofs.manifest import Manifest
from pipeline.sealing import recovery
from pipeline.sealing.participants import forget
from pipeline.session import Places

_LOCK = "lock"
_LEFT = (_LOCK, "wanted", "doing", "display")
"""What a recorder keeps beside its journals (pausing, node/sharing/newest)."""


@dataclass(frozen=True, slots=True)
class OpenHome:
    """An opened home: its settings, keys, records and chunks."""

    home: Home
    config: Config
    secrets: Secrets
    store: Store
    chunks: ChunkFiles
    restored: Mapping[str, int] = field(default_factory=dict)
    """Rows of each table that the store had lost when it was opened."""

    def places(self, session: SessionId) -> Places:
        """Where a session is kept; its folder of journals is made."""
        return Places(self.chunks, StoreLedger(self.store, session), folder_of(self.home, session))


def folder_of(home: Home, session: SessionId) -> Path:
    """The folder of a session's journals, made if need be."""
    folder = home.journals(session)
    for place in (folder.parent, folder):  # never the home: its disk may be gone
        place.mkdir(mode=0o700, exist_ok=True)
    return folder


@contextmanager
def recording(folder: Path) -> Iterator[None]:
    """Holds a session's folder of journals while it is being recorded; it vanishes with its process, however that ends."""
    fd = os.open(folder / _LOCK, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.flock(fd, fcntl.LOCK_EX)
        yield
        (folder / _LOCK).unlink(missing_ok=True)
    finally:
        os.close(fd)


def is_recording(folder: Path) -> bool:
    """Whether a live process records into a folder of journals."""
    try:
        fd = os.open(folder / _LOCK, os.O_RDWR | os.O_CLOEXEC)
    except FileNotFoundError:
        return False
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError:
        return True
    finally:
        os.close(fd)
    return False


@asynccontextmanager
async def open_store(
    home: Home, *, stays: bool = False, on_full: Callable[[str], None] = lambda _why: None
) -> AsyncIterator[PatientStore]:
    """The records of a home, for writing; `stays` as in LmdbStore.open, which tells what it raises; Ended, too.

    On a full disk whoever stays waits for room, and `on_full` is told; all others are refused.
    """
    home.store.mkdir(mode=0o700, exist_ok=True)
    async with engine(home, stays=stays) as plain:
        yield await PatientStore.patient(plain, home.redo, home.ballast, on_full if stays else None)


@asynccontextmanager
async def opened(
    home: Home,
    config: Config,
    secrets: Secrets,
    *,
    stays: bool = False,
    on_full: Callable[[str], None] = lambda _why: None,
) -> AsyncIterator[OpenHome]:
    """Open a home's store and chunks, without half-written files; raises Busy while another process has it open.

    A recorder that begins meanwhile writes no file before its opening is in this store: the sweep cannot meet one.
    """
    async with open_store(home, stays=stays, on_full=on_full) as store:
        await summarise(store)
        await take_waiting(home, store)
        chunks = chunks_of(home, quota_bytes=config.quota_gb * 1_000_000_000)
        chunks.hold(await held_files(store))
        if not any(is_recording(folder) for folder in home.journal_folders()):
            await trio.to_thread.run_sync(chunks.sweep)
        yield OpenHome(home, config, secrets, store, chunks, store.restored)


async def take_waiting(home: Home, store: Store) -> list[SessionId]:
    """Take in the records that recorders could not give away before they ended; of which sessions."""
    folders = [folder for folder in home.journal_folders() if is_waiting(folder) and not is_recording(folder)]
    return [session for folder in folders if (session := await take_in(store, folder)) is not None]


async def close_one(desk: OpenHome, kept: Kept, now: Callable[[], Millis]) -> Manifest:
    """Close a session whose recorder died, with all that was safe in journals and sealed files; raises Unavailable."""
    found = kept.interrupted()
    opening = found.opening
    secret = desk.secrets.session_secret(opening.key_generation, opening.session)
    places = desk.places(opening.session)
    sealed = sealed_of(opening.session, await strays_of(desk.store, desk.chunks))
    try:
        return await recovery.close(found, secret, desk.secrets.identity, places, now, sealed)
    except MalformedError as error:
        raise UnavailableError(
            f"session {opening.session.hex()} cannot be closed: {error}; move what does not belong there out of "
            f"{places.journals}, then `lucid-node recover`"
        ) from error


async def close_interrupted(
    desk: OpenHome, now: Callable[[], Millis], told: Callable[[Manifest], None]
) -> list[Manifest]:
    """Close every session that has no manifest and no live recorder, and remove what journals a crash left behind."""
    closed = []
    for kept in await load_open(desk.store):
        if not is_recording(desk.home.journals(kept.opening.session)):
            manifest = await close_one(desk, kept, now)
            told(manifest)
            closed.append(manifest)
    for folder in desk.home.journal_folders():
        if not is_recording(folder) and await desk.store.get("manifests", (bytes.fromhex(folder.name),)) is not None:
            _clear(folder)
    return closed


def _clear(folder: Path) -> None:
    """Remove what a dead recorder left of a closed session, and nothing else that somebody put there."""
    sockets = [file for file in folder.iterdir() if file.is_socket()]
    for file in (*folder.glob("*.journal"), *sockets, *(folder / name for name in _LEFT)):
        file.unlink(missing_ok=True)
    forget(folder)
    with suppress(OSError):
        folder.rmdir()


async def reclaim(desk: OpenHome) -> tuple[list[SessionId], list[Stray]]:
    """Take in the sessions whose records lie among the sealed files; second, the files that are kept without a record."""
    found = await strays_of(desk.store, desk.chunks)
    back = await take_dossiers(desk.store, desk.chunks, desk.secrets, found) if found else []
    left = await strays_of(desk.store, desk.chunks) if back else found
    left = [one for one in left if one.session is None or not is_recording(desk.home.journals(one.session))]
    await note(desk.store, left)
    return back, left
