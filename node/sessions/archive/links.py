"""A node's archives and sources, and which sessions it owes them. Plain files, so a recorder needs no daemon.

    archive/to/KEY                  an archive that this node delivers to (Counterpart)
    archive/former/KEY              one that was removed, but may still have sessions
    archive/from/KEY                a workstation that this node collects from (Counterpart)
    archive/rounds/SIDE-KEY         how the last round ended (Round)
    archive/keys/SIDE-KEY           a bucket's credentials that were entered in the web UI
    archive/versioned/KEY           the drops of a link, also former ones, that keep removed objects: one per line

On a workstation, with the key of an archive:

    archive/owed/KEY/SESSION        empty: the archive has not confirmed this recording
    archive/changed/KEY/SESSION     empty: the session may have new anchors, timestamps, a new label or a deletion
    archive/asked/KEY/SESSION       empty: the archive is to say again what it has of the session
    archive/delivered/KEY/SESSION   the digest of the proofs that the archive has confirmed, or a word: LOST_THERE, …
    archive/erased/KEY/SESSION      the archive's deletion, sealed for itself, which it gets back after a restore
    archive/undone/KEY/SESSION      this node's deletion, which a restore has undone and the archive has returned

On an archive, with the key of a source:

    archive/news/KEY/SESSION        empty: the source is to be told that the session was deleted, lost or found
    archive/labelled/KEY/SESSION    the digest of the last label that came from the source

A round lists only the queues that its work empties, so its cost does not grow with the history.
"""

import json
import os
import re
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Final, Literal, TypeVar

from consensus.encoding import MalformedError
from consensus.ids import SessionId
from node.exits import explain_os_errors
from node.files.state_file import DamagedFileError, OnDamage, StateFile
from node.sessions.received.rows import read_received
from pipeline import durable

Side = Literal["to", "from"]
Queue = Literal["owed", "changed", "asked", "delivered", "erased", "undone", "news", "labelled"]
DeliveryState = Literal["unconfirmed", "delivered", "deleted"]
DELETED_THERE: Final = b"deleted"
LOST_THERE: Final = b"lost"
"""The archive has had the recording, and cannot play it."""
IN_DOUBT: Final = b"in doubt"
"""The archive has confirmed the recording, but has been restored or has reported damage since."""
ALL_SOURCES: Final = "all"
"""In place of a key, for the Round with what holds for every source."""
_DIGEST_BYTES: Final = 32
_ID: Final = re.compile("[0-9a-f]{64}")


@dataclass(frozen=True, slots=True)
class Counterpart:
    """The other end of a delivery, and the drop between the two."""

    key: str
    """Its public key in hex."""
    name: str
    location: str
    """The drop: a directory, or a bucket's URL."""
    limit: int
    """In bytes: of the drop for an archive, and of its sessions in this library for a source."""
    since: int
    keys_file: str = ""
    region: str = ""
    addressing: str = "auto"


@dataclass(frozen=True, slots=True)
class Round:
    """How the last round with one link ended. A time of 0 means never."""

    problem: str = ""
    problem_since: int = 0
    heard: int = 0
    """When this node last saw something new from the other end."""
    their_report: int = 0
    """The time that the other end's newest report states."""
    their_problem: str = ""
    their_installation: int = 0
    prefix: str = ""
    """Where this node writes in the drop, so that its removal needs no keys."""
    scanned: str = ""
    """The network and the installation for which all sessions were last compared with the queues."""
    labels: str = ""
    """The state of the session index when its labels were last compared with the delivered ones."""
    waiting: int = 0
    """The recordings in the drop that the archive has not taken; on a workstation, only those that no queue has."""
    tally: int = 0
    """On an archive, the number of rounds that have answered something. The drop has it too."""
    rolled_back: int = 0
    """For ALL_SOURCES: when a drop last had a higher tally, because an earlier copy of this directory was put back."""
    their_restore: int = 0
    """On a workstation, the last restore of the archive for which its confirmations were put in doubt."""
    is_separate: bool = False
    """Whether the drop is a directory on a disk or share of its own."""


_Record = TypeVar("_Record", Counterpart, Round)


def _parse(kind: type[_Record], data: bytes) -> _Record:
    fields = json.loads(data)
    if any(type(value) is not kind.__annotations__[name] for name, value in fields.items()):
        raise ValueError("a field has the wrong type")
    return kind(**fields)


ARCHIVE: Final = StateFile(
    "archive/to/*",
    lambda data: _parse(Counterpart, data),
    OnDamage.REFUSE,
    "nothing is delivered",
    "run `lucid-node archive add KEY --to PLACE` again, with the file's name as the key",
)
SOURCE: Final = replace(
    ARCHIVE,
    pattern="archive/from/*",
    effect="nothing is collected",
    remedy="run `lucid-node archive accept NAME KEY --from PLACE` again, with the file's name as the key",
)
ROUND: Final = StateFile(
    "archive/rounds/*", lambda data: _parse(Round, data), OnDamage.REBUILD, "an alert may come late"
)


@dataclass(frozen=True, slots=True)
class ArchiveLinks:
    """The directory of a node's deliveries, which may not exist. Its methods block, and may raise OSError."""

    path: Path

    def keys(self, side: Side | Literal["former"]) -> list[str]:
        """Return the keys of the archives or the sources, even if their files are damaged. Raises UnavailableError."""
        return _ids_in(self.path / side)

    def load(self, side: Side, key: str) -> Counterpart:
        """Return a link. Raises DamagedFileError."""
        file = self.path / side / key
        link = (ARCHIVE if side == "to" else SOURCE).read(file)
        if link is None or link.key != key:
            raise DamagedFileError(f"{file} is missing or belongs to another key: remove it, and add that node again")
        return link

    def readable(self, side: Side) -> list[Counterpart]:
        """Return the links by name, without the damaged ones, which `doctor` reports."""
        links = []
        for key in self.keys(side):
            with suppress(DamagedFileError):
                links.append(self.load(side, key))
        return sorted(links, key=lambda link: link.name.casefold())

    def all(self) -> list[Counterpart]:
        """Return the readable links of both sides."""
        return [*self.readable("to"), *self.readable("from")]

    def save(self, side: Side, link: Counterpart) -> None:
        """Add or change a link."""
        _write(self.path / side / link.key, json.dumps(asdict(link), indent=2).encode())

    def name(self, key: str) -> str:
        """Return the name of a present or former archive, or else the start of its key."""
        for folder in ("to", "former"):
            with suppress(DamagedFileError):
                if (link := ARCHIVE.read(self.path / folder / key)) is not None:
                    return link.name
        return key[:12]

    @property
    def collection_request(self) -> Path:
        """The file that makes a running node collect now, and that it removes afterwards."""
        return self.path / "from" / "collect-now"

    def keys_file(self, side: Side, key: str) -> Path:
        """Return where the web UI stores the credentials of a link's bucket."""
        return self.path / "keys" / f"{side}-{key}"

    def note_versioning(self, link: Counterpart) -> None:
        """Record that a link's drop keeps removed objects. That stays true after the link has ended or moved."""
        known = [location for key, location in self.versioned_drops() if key == link.key]
        if link.location not in known:
            _write(self.path / "versioned" / link.key, "".join(f"{one}\n" for one in (*known, link.location)).encode())

    def versioned_drops(self) -> list[tuple[str, str]]:
        """Return the key and the location of each drop that `note_versioning` has recorded."""
        folder = self.path / "versioned"
        texts = {key: (folder / key).read_text(encoding="utf-8", errors="replace") for key in _ids_in(folder)}
        return [(key, location) for key, text in texts.items() for location in text.splitlines()]

    def last_round(self, side: Side, key: str) -> Round:
        """Return how the last round with a link ended."""
        return ROUND.read(self.round_file(side, key)) or Round()

    def round_file(self, side: Side, key: str) -> Path:
        """Return the file of `last_round`."""
        return self.path / "rounds" / f"{side}-{key}"

    def save_round(self, side: Side, key: str, ended: Round, now: int) -> None:
        """Store how a round ended, and since when it has had a problem."""
        last = self.last_round(side, key)
        ended = replace(ended, problem_since=min(last.problem_since or now, now) if ended.problem else 0)
        if ended != last:
            _write(self.round_file(side, key), json.dumps(asdict(ended)).encode())

    def marker(self, queue: Queue, key: str, session: SessionId) -> Path:
        """Return the file that puts a session into one of an archive's queues."""
        return self.path / queue / key / session.hex()

    def sessions(self, queue: Queue, key: str) -> list[SessionId]:
        """Return the sessions in a queue. Raises UnavailableError."""
        return [SessionId(bytes.fromhex(name)) for name in _ids_in(self.path / queue / key)]

    def mark(self, queue: Queue, key: str, session: SessionId, content: bytes = b"") -> None:
        """Put a session into a queue durably."""
        file = self.marker(queue, key, session)
        if content:
            _write(file, content)
        else:
            durable.make_directory(file.parent)
            durable.touch(file)

    def note_recording(self, session: SessionId) -> None:
        """Owe a session that is about to be recorded to every archive."""
        for key in self.keys("to"):
            self.mark("owed", key, session)

    def note_change(self, session: SessionId) -> None:
        """Have the archives of a session told of its new proofs, or of its deletion."""
        for key in self.keys("to"):
            if self.marker("delivered", key, session).exists():
                self.mark("changed", key, session)

    def note_found(self, session: SessionId, started: int) -> None:
        """Queue an own recording that has come back from a backup, and that the queues may not know."""
        for link in self.readable("to"):
            if self.marker("delivered", link.key, session).exists():
                self.mark("asked", link.key, session)
            elif started >= link.since:
                self.mark("owed", link.key, session)

    def note_news(self, session: SessionId, received: bytes | None) -> str | None:
        """Have a session's source told what has become of it, given its row of RECEIVED. Return that source, if any."""
        with suppress(MalformedError):  # `scrub` reports it
            if (origin := read_received(received)) and (self.path / "from" / origin.recorder.hex()).exists():
                self.mark("news", origin.recorder.hex(), session)
                return origin.recorder.hex()
        return None

    def ask_archives(self, session: SessionId) -> None:
        """Have the archives of a session check their copies."""
        for key in self.keys("to"):
            if self.state(key, session) == "delivered":
                self.mark("asked", key, session)

    def doubt(self, key: str, session: SessionId) -> None:
        """Ask an archive about a session, and do not rely on its copy until it has answered."""
        self.mark("asked", key, session)
        if self.state(key, session) == "delivered":
            self.mark("delivered", key, session, IN_DOUBT)

    def stamp(self, queue: Queue, key: str, session: SessionId) -> int:
        """Return a number that changes whenever a session is put into a queue, or 0 if it is not there."""
        with suppress(FileNotFoundError):
            return max(1, self.marker(queue, key, session).stat().st_mtime_ns)
        return 0

    def awaited(self, key: str) -> dict[SessionId, Queue]:
        """Return the sessions of which an archive has yet to confirm the recording, each with its queue."""
        doubted = [one for one in self.sessions("asked", key) if self.confirmed(key, one) == IN_DOUBT]
        return {**dict.fromkeys(doubted, "asked"), **dict.fromkeys(self.sessions("owed", key), "owed")}

    def undelivered(self) -> set[SessionId]:
        """Return the sessions that an archive is waiting for, and that retention must therefore keep."""
        return {session for key in self.keys("to") for session in self.awaited(key)}

    def waiting_for(self, session: SessionId) -> list[str]:
        """Return the names of the archives that are waiting for a session."""
        return [self.name(key) for key in self.keys("to") if self.state(key, session) == "unconfirmed"]

    def state(self, key: str, session: SessionId) -> DeliveryState | None:
        """Return how far a session has reached an archive, or None if that was not to get it."""
        confirmed = self.confirmed(key, session)
        if confirmed is None:
            return "unconfirmed" if self.marker("owed", key, session).exists() else None
        if confirmed == DELETED_THERE:
            return "deleted"
        return "delivered" if len(confirmed) == _DIGEST_BYTES else "unconfirmed"

    def states(self, session: SessionId) -> dict[str, DeliveryState]:
        """Return the `state` at each present or former archive that was to get a session, by name."""
        states = ((key, self.state(key, session)) for key in (*self.keys("former"), *self.keys("to")))
        return {self.name(key): state for key, state in states if state is not None}

    def count_delivered(self, key: str) -> int:
        """Return the number of sessions whose `state` is "delivered", without reading their markers."""
        with suppress(FileNotFoundError), os.scandir(self.path / "delivered" / key) as entries:
            return sum(bool(_ID.fullmatch(one.name)) and one.stat().st_size == _DIGEST_BYTES for one in entries)
        return 0

    def confirmed(self, key: str, session: SessionId) -> bytes | None:
        """Return what an archive last confirmed of a session, if anything."""
        return self.read("delivered", key, session)

    def read(self, queue: Queue, key: str, session: SessionId) -> bytes | None:
        """Return the content of a marker, or None if there is none."""
        with suppress(FileNotFoundError):
            return self.marker(queue, key, session).read_bytes()
        return None


def _ids_in(folder: Path) -> list[str]:
    with explain_os_errors(f"{folder} cannot be read"), suppress(FileNotFoundError):
        return sorted(filter(_ID.fullmatch, os.listdir(folder)))
    return []


def _write(file: Path, data: bytes) -> None:
    durable.make_directory(file.parent)
    durable.put(file, data)
