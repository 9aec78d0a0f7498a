"""A backup: what the place lacks of a home is sealed and sent, then the copy is written down, then what nobody needs any more goes.

The order is what makes a kill harmless: a copy that can be seen is whole, and nothing is removed that one of them names.
"""

import fcntl
import os
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial
from itertools import accumulate, islice
from tempfile import TemporaryFile
from typing import BinaryIO, Final

from blake3 import blake3

from consensus.encoding import Malformed
from consensus.ids import Digest, Millis
from consensus.records import unpack
from node.backup.account import account_of, keep_account
from node.backup.known import KnownCopies
from node.backup.places import Absent, BackupPlace
from node.backup.rows import Pieces, file_key, write_files, write_records
from node.backup.series import OVERHEAD, Changed, CopySeries, HomeCopy, readable, shrunk, staying
from node.config import Home
from node.exits import Ended, Unavailable, reason
from node.sessions.deletions.deleted import DELETIONS
from node.sessions.read_home import reading
from node.sessions.records import HOLDS, Row
from node.sessions.tiers import chunks_of
from node.settings import Config
from node.store.files import ChunkFiles
from node.store.reading import Reader, has_store
from node.store.tiers import ChunksAway
from node.wallet.vault import Secrets, needs_passphrase
from pipeline.proofs.manifest import Chunk
from pipeline.stores import free_bytes

SENDERS: Final = 4
"""Objects on their way at once: as many pieces are in memory."""
SPOOL_FREE_BYTES: Final = 256 << 20
Told = Callable[[int, int], None]
"""Is told how many bytes of how many are there."""


@dataclass(frozen=True, slots=True)
class BackupWish:
    """What a backup shall hold, and how many copies of a day, a week, a month stay."""

    chunks: bool = False
    chain: bool = False
    days: int = 7
    weeks: int = 4
    months: int = 12


@dataclass(frozen=True, slots=True)
class BackupMade:
    """What a backup came to."""

    copy: HomeCopy
    name: str
    sent: int
    """Bytes that the place lacked."""
    left_out: int
    """Bytes of sealed chunks on this disk that are not among them."""
    removed: int
    """Objects that were removed there."""
    faults: tuple[str, ...]
    """What the copy lacks though it should have it, a sentence each."""


class _Unread(Exception):
    """No intact bytes of a chunk can be had."""


@dataclass(frozen=True, slots=True)
class _Content:
    """An object that has to be there, and where its bytes are read when its turn comes."""

    name: str
    size: int
    read: Callable[[], bytes]


_Formers = list[tuple[CopySeries, dict[str, int]]]


@contextmanager
def alone(home: Home) -> Iterator[None]:
    """One run at a time; raises Unavailable while there is another."""
    with suppress(OSError):
        home.backups.mkdir(mode=0o700, exist_ok=True)
    lock = os.open(home.version, os.O_RDONLY | os.O_CLOEXEC)  # which is there on a disk that takes no new file, too
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        yield
    except BlockingIOError:
        raise Unavailable(f"another backup of {home.path} runs: wait for its end") from None
    finally:
        os.close(lock)


def _spool(home: Home) -> BinaryIO:
    """Where pieces wait. In memory where the home's disk is full or has turned read-only: keys are among them, so on no other disk."""
    with suppress(OSError):
        if free_bytes(home.path) >= SPOOL_FREE_BYTES:
            return TemporaryFile(dir=home.backups)
    return os.fdopen(os.memfd_create("backup"), "w+b")


def back_up(home: Home, secrets: Secrets, place: BackupPlace, wish: BackupWish, tell: Told) -> BackupMade:
    """Make a copy of a home, also beside a running node; raises Unavailable, Usage, Refuted, OSError."""
    series = CopySeries.of(secrets)
    with alone(home), _spool(home) as spool:
        at = Millis(time.time_ns() // 1_000_000)
        known = KnownCopies(home, series, place)
        (asked, there), formers = known.objects(at), _formers(secrets, place)
        copies = readable((name for name in there if name.startswith(series.folder("copies"))), known.read)
        pieces = Pieces(spool)
        # Journals before the records: a chunk is then in one of them, or in both.
        faults = write_files(home, pieces, (place.title, home.config().store_chunks_to))
        wanted, gone, sessions = dict[str, Chunk](), list[Digest](), 0
        if has_store(home.store):
            with reading(home) as reader:
                write_records(reader, pieces, chain=wish.chain)
                wanted, gone, sessions = *_chunks(reader), reader.count("sessions")
                faults += _write_dossiers(home, reader, {one.file for one in wanted.values()}, pieces)
        spool.flush()
        names, contents = _cut(series, spool, pieces.sizes)
        chunks = list(_contents(series, chunks_of(home), wanted, place, formers))
        lacking, missing = ([one for one in ones if there.get(one.name) != one.size] for ones in (contents, chunks))
        lacking += missing if wish.chunks else []
        sent, unread = _send(series, place, lacking, tell)
        there |= sent
        _keep_vault(home, series, place)
        deleted = {series.chunk(one) for one in gone} & there.keys()
        present = {name for name in there if name.startswith(series.folder("chunks"))} - deleted
        copy = HomeCopy(at, sessions, len(present), sum(pieces.sizes), names)
        name = series.write(place, copy, max(copies, default=""))
        known.keep(name, copy)
        copies[name], there[name] = copy, 0
        kept = {one: copies[one] for one in staying(copies, wish.days, wish.weeks, wish.months)}
        known.forget_others(kept)
        removed = _tidy(series, place, kept, wish, there, deleted, formers)
        known.keep_objects(asked, {one: size for one, size in there.items() if one not in removed})
    left_out = 0 if wish.chunks else sum(one.size for one in missing)
    return BackupMade(copy, name, sum(sent.values()), left_out, len(removed), (*shrunk(kept), *faults, *unread))


def _formers(secrets: Secrets, place: BackupPlace) -> _Formers:
    """What there is under former master keys."""
    all_of_them = (CopySeries.of(secrets, generation) for generation in range(len(secrets.masters) - 1))
    return [(former, names) for former in all_of_them if (names := place.names(f"{former.name}/"))]


def _chunks(reader: Reader) -> tuple[dict[str, Chunk], list[Digest]]:
    """The chunks that stay, by what people call them, and the files of those whose sessions were deleted."""
    wanted, gone = dict[str, Chunk](), list[Digest]()
    deleted = {key[0] for key, _ in reader.scan(DELETIONS)} - {key[0] for key, _ in reader.scan(HOLDS)}
    for key, value in reader.scan("chunks"):
        with suppress(Malformed):  # `verify` tells what is wrong with its records
            chunk = unpack(Row, value).chunk
            if key[0] in deleted:
                gone.append(chunk.file)
            else:
                wanted[f"{chunk.name} of session {bytes(key[0]).hex()}"] = chunk  # type: ignore[arg-type]
    return wanted, gone


def _write_dossiers(home: Home, reader: Reader, chunks: set[Digest], pieces: Pieces) -> list[str]:
    """Sealed records, which lie among the chunks and are small; without them a restored home could place them with nobody."""
    files, faults = ChunkFiles(home.chunks), list[str]()
    for key, _ in reader.scan("files"):
        file = Digest(bytes(key[0]))  # type: ignore[arg-type]
        if file not in chunks and files.has(file):
            try:
                pieces.add(file_key(home, files.path(file)), _intact("a dossier", file, [partial(files.read, file)]))
            except _Unread as error:
                faults.append(str(error))
    pieces.end()
    return faults


def _contents(
    series: CopySeries, files: ChunkFiles, wanted: Mapping[str, Chunk], place: BackupPlace, formers: _Formers
) -> Iterator[_Content]:
    """The chunks that can be had: from this disk, or from among the copies under former keys.

    Size and hash are those of the signed record: what a failing disk has made of a file never takes the place of a good copy.
    """
    for title, chunk in wanted.items():
        file = chunk.file
        sources = [partial(files.read, file)] if files.has(file) else []
        sources += [partial(one.get, place, one.chunk(file)) for one, names in formers if one.chunk(file) in names]
        if sources:
            yield _Content(series.chunk(file), chunk.size + OVERHEAD, partial(_intact, title, file, sources))


def _intact(title: str, file: Digest, sources: Iterable[Callable[[], bytes]]) -> bytes:
    """A chunk from the first source that has it as it was sealed; raises _Unread, and Unavailable for a place that is away."""
    why = ""
    for read in sources:
        try:
            if blake3(data := read()).digest() == file:
                return data
            why = "is damaged: `lucid-node scrub` names its file"
        except (KeyError, Absent):
            why = "is gone"
        except (ChunksAway, Changed) as error:
            why = f"cannot be read: {error}"
        except OSError as error:
            why = f"cannot be read: {reason(error)}"
    raise _Unread(f"{title} {why}")


def _cut(series: CopySeries, spool: BinaryIO, sizes: list[int]) -> tuple[tuple[Digest, ...], list[_Content]]:
    """The pieces of what was written, by name; equal ones once."""
    names, contents = list[Digest](), dict[Digest, _Content]()
    for begin, size in zip(accumulate(sizes, initial=0), sizes, strict=False):
        read = partial(os.pread, spool.fileno(), size, begin)
        names.append(piece := series.piece(read()))
        contents[piece] = _Content(series.object_of(piece), size + OVERHEAD, read)
    return tuple(names), list(contents.values())


def _send(
    series: CopySeries, place: BackupPlace, contents: list[_Content], tell: Told
) -> tuple[dict[str, int], list[str]]:
    """Seal and send what is lacking, several objects at once; those that are there now with their sizes, and why others are not."""
    total, done, todo = sum(one.size for one in contents), 0, iter(contents)
    sent, unread = dict[str, int](), list[str]()

    def send(one: _Content) -> int:
        try:
            sent[one.name] = series.put(place, one.name, one.read())
        except _Unread as error:  # the next backup looks again
            unread.append(str(error))
        return one.size

    with ThreadPoolExecutor(SENDERS) as senders:
        under_way: set[Future[int]] = {senders.submit(send, one) for one in islice(todo, SENDERS)}
        try:
            while under_way:
                ended, under_way = wait(under_way, return_when=FIRST_COMPLETED)
                done += sum(one.result() for one in ended)
                under_way |= {senders.submit(send, one) for one in islice(todo, len(ended))}
                tell(done, total)
        except BaseException:
            senders.shutdown(cancel_futures=True)
            raise
    return sent, sorted(unread)


def _keep_vault(home: Home, series: CopySeries, place: BackupPlace) -> None:
    """The vault as it lies in the home, closed by its passphrase; one in the clear never leaves it."""
    vault = home.vault.read_bytes()
    if not needs_passphrase(vault):
        return
    with suppress(Absent):
        if place.get(series.vault) == vault:
            return
    place.put(series.vault, vault)


def _tidy(
    series: CopySeries,
    place: BackupPlace,
    kept: Mapping[str, HomeCopy],
    wish: BackupWish,
    there: Iterable[str],
    deleted: set[str],
    formers: _Formers,
) -> set[str]:
    """Remove older copies and the pieces that no other names, the chunks of deleted sessions, and all under former keys."""
    copies = sorted(name for name in there if name.startswith(series.folder("copies")))
    named = _named(series, kept.values())
    going = [name for name in copies if name not in kept]  # first, since what they name goes next
    going += sorted({name for name in there if name.startswith(series.folder("pieces"))} - named) + sorted(deleted)
    if wish.chunks or not any(name.startswith(former.folder("chunks")) for former, names in formers for name in names):
        for former, names in formers:
            going += [former.vault, *sorted(names)]  # copies, then chunks and pieces
    for name in going:
        place.remove(name)
    return {*going}


def _named(series: CopySeries, copies: Iterable[HomeCopy]) -> set[str]:
    """The pieces that some copies need."""
    return {series.object_of(piece) for copy in copies for piece in copy.pieces}


def forget(home: Home, secrets: Secrets, place: BackupPlace, before: Millis) -> int:
    """Remove the copies from before a time, the newest excepted, and what they alone named; how many copies that were."""
    series = CopySeries.of(secrets)
    with alone(home):
        known = KnownCopies(home, series, place)
        known.ask_again()
        copies = readable(series.copies(place), known.read)
        old = [name for name in [*copies][:-1] if copies[name].at < before]
        kept = {name: copy for name, copy in copies.items() if name not in old}
        named = _named(series, kept.values())
        for name in (*old, *sorted(place.names(series.folder("pieces")).keys() - named)):
            place.remove(name)
        known.forget_others(kept)
    return len(old)


def wish_of(config: Config, *, chunks: bool = False, chain: bool = False) -> BackupWish:
    """What the settings want of backups, and somebody besides."""
    what = (chunks or config.backup_chunks, chain or config.backup_chain)
    return BackupWish(*what, config.backup_days, config.backup_weeks, config.backup_months)


def accounted(home: Home, secrets: Secrets, place: BackupPlace, wish: BackupWish, tell: Told) -> BackupMade:
    """Back a home up, and keep for `status` and `doctor` how it went; raises as `back_up` does."""
    account = replace(account_of(home), tried=Millis(time.time_ns() // 1_000_000))
    try:
        made = back_up(home, secrets, place, wish, tell)
    except (Ended, OSError) as error:
        why = reason(error) if isinstance(error, OSError) else str(error)
        keep_account(home, replace(account, trouble=why[:2000]))
        raise
    at, trouble = made.copy.at, "; ".join(made.faults[:3])[:2000]
    keep_account(home, replace(account, made=at, tried=at, place=place.title[:4096], trouble=trouble))
    return made
