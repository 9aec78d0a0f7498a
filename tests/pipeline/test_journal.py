"""Journal guarantees: truncation leaves whole records and is not damage; corruption costs one record and is
reported.
"""

import itertools
import os
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import cast

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from consensus.encoding import MalformedError
from consensus.ids import Millis
from consensus.records import pack
from pipeline.proofs.manifest import GapNote
from pipeline.sealing.journal import Journal, Recovered, find, path, recover
from pipeline.sealing.seal import SessionKeys
from pipeline.stream import Stream
from tests.examples import examples
from tests.pipeline.sessions import keys, terms
from tests.vectors.make import journal_v1
from tests.vectors.stored import vector

KEYS, OTHER = keys(terms()), keys(terms("two"))
HEAD_BYTES = 37
HEADER_BYTES, RECORD_BYTES = 80, HEAD_BYTES + 16
Record = bytes | GapNote

records = st.lists(
    st.binary(min_size=1, max_size=40)
    | st.builds(GapNote, st.just(Stream.AUDIT), st.integers(0, 99), st.just(1), st.just(2), st.text(max_size=9)),
    max_size=5,
)


@contextmanager
def folder() -> Iterator[Path]:
    with tempfile.TemporaryDirectory() as name:
        yield Path(name)


def written(where: Path, items: list[Record], index: int = 3) -> tuple[bytes, list[int]]:
    """Write a journal of these records. Return its bytes and the offsets of the record boundaries."""
    book = Journal.create(where, KEYS, Stream.AUDIT, index)
    starts = [HEADER_BYTES]
    for number, item in enumerate(items):
        if isinstance(item, GapNote):
            book.append_gap(item)
        else:
            book.append(item, Millis(100 + number), Millis(101 + number))
        starts.append(book.file.stat().st_size)
    book.sync()
    book.close()
    data = book.file.read_bytes()
    book.discard()
    return data, starts


def read(data: bytes, index: int = 3, stream: Stream = Stream.AUDIT) -> Recovered:
    file = cast("Path", SimpleNamespace(read_bytes=lambda: data))  # a thousand real files would dominate the run time
    return recover(file, KEYS, stream, index)


def holds(recovered: Recovered, items: list[Record]) -> bool:
    data = b"".join(item for item in items if isinstance(item, bytes))
    return (recovered.data, recovered.gaps) == (data, tuple(item for item in items if isinstance(item, GapNote)))


@settings(max_examples=examples(12))
@given(records)
def test_truncated_journal_yields_prefix_of_whole_records(items: list[Record]) -> None:
    with folder() as where:
        data, starts = written(where, items)
        for cut in range(len(data) + 1):
            recovered = read(data[:cut])
            whole = sum(start <= cut for start in starts[1:])
            assert holds(recovered, items[:whole])
            assert not recovered.damage
        recovered = read(data)
        times = [at for at, item in enumerate(items) if isinstance(item, bytes)]
        expected = (100 + times[0], 101 + times[-1]) if times else (0, 0)
        assert (recovered.first, recovered.last) == expected


@pytest.mark.component
@settings(max_examples=examples(8))
@given(records, st.integers(0, 7))
def test_flipped_byte_loses_only_its_record_and_is_reported(items: list[Record], bit: int) -> None:
    with folder() as where:
        data, starts = written(where, items)
        for at in range(len(data)):
            recovered = read(data[:at] + bytes([data[at] ^ 1 << bit]) + data[at + 1 :])
            hit = [number for number in range(len(items)) if starts[number] <= at < starts[number + 1]]
            assert holds(recovered, [item for number, item in enumerate(items) if number not in hit])
            assert len(recovered.damage) == 1, (at, recovered.damage)


@settings(max_examples=examples(40))
@given(st.data(), records.filter(lambda items: len(items) > 1))
def test_removed_repeated_and_reordered_records_are_reported(data: st.DataObject, items: list[Record]) -> None:
    with folder() as where:
        raw, starts = written(where, items)
        pieces = [raw[a:b] for a, b in itertools.pairwise(starts)]
        order = data.draw(st.lists(st.integers(0, len(items) - 1), max_size=8))
        recovered = read(raw[:HEADER_BYTES] + b"".join(pieces[number] for number in order))
        kept = [n for at, n in enumerate(order) if n > max(order[:at], default=-1)]
        assert holds(recovered, [items[number] for number in kept])
        assert bool(recovered.damage) == (order != list(range(len(order))))


def test_journal_of_other_chunk_or_session_is_rejected() -> None:
    with folder() as where:
        raw, _ = written(where, [b"keys of chunk 3", b"more"])
        for index, stream, of in [(4, Stream.AUDIT, KEYS), (3, Stream.VIDEO, KEYS), (3, Stream.AUDIT, OTHER)]:
            file = path(where, stream, index)
            file.write_bytes(raw)
            recovered = recover(file, of, stream, index)
            assert (recovered.data, recovered.gaps) == (b"", ())
            assert "the header of the journal" in recovered.damage[0]
        secret = replace(KEYS, secret=bytes(32))
        assert recover(path(where, Stream.AUDIT, 3), secret, Stream.AUDIT, 3).data == b""


@given(st.binary(max_size=400))
def test_arbitrary_bytes_neither_raise_nor_yield_data(data: bytes) -> None:
    with folder() as where:
        raw, _ = written(where, [b"one"])
        assert read(data).data == b""
        recovered = read(raw + data)
        assert recovered.data == b"one"


def test_no_plaintext_is_in_the_file() -> None:
    marker = b"a word that was typed"
    note = GapNote(Stream.AUDIT, 0, Millis(1), Millis(2), marker.decode())
    with folder() as where:
        raw, _ = written(where, [marker * 40, note, marker])
        for length in range(4, len(marker)):
            assert marker[:length] not in raw
        assert len(set(raw[HEADER_BYTES:])) > 200


def test_equal_plaintexts_give_different_ciphertexts() -> None:
    with folder() as where:
        raw, starts = written(where, [b"same" * 20] * 2)
        other, _ = written(where, [b"same" * 20] * 2, index=4)
        one, two = (raw[start + HEAD_BYTES : start + HEAD_BYTES + 80] for start in starts[:2])
        assert len({one, two, other[starts[0] + HEAD_BYTES : starts[0] + HEAD_BYTES + 80]}) == 3


def test_nonce_is_not_reused_after_snapshot_rollback() -> None:
    with folder() as where:
        (one, starts), (other, _) = written(where, [b"one way"]), written(where, [b"another"])
        nonces = {raw[starts[0] + 4 : starts[0] + 12] + raw[starts[0] + 13 : starts[0] + 29] for raw in (one, other)}
        assert len(nonces) == 2


def test_golden_journal_round_trips_exactly() -> None:
    golden = vector("journal_v1")
    with folder() as where:
        at = path(where, Stream.VIDEO, golden["index"])
        at.write_bytes(bytes.fromhex(golden["file"]))
        session = SessionKeys(*(bytes.fromhex(golden[name]) for name in ("network", "session", "secret")))  # type: ignore[arg-type]
        recovered = recover(at, session, Stream.VIDEO, golden["index"])
    assert (recovered.data, recovered.damage) == (bytes.fromhex(golden["data"]), ())
    assert [pack(gap) for gap in recovered.gaps] == [bytes.fromhex(golden["gap"])]
    assert (recovered.first, recovered.last) == (1_700_000_000_000, 1_700_000_102_000)
    assert journal_v1()["file"] == golden["file"]


def test_journal_is_private_and_never_overwritten() -> None:
    with folder() as where:
        book = Journal.create(where, KEYS, Stream.VIDEO, 0)
        assert book.file.stat().st_mode & 0o777 == 0o600
        with pytest.raises(FileExistsError):
            Journal.create(where, KEYS, Stream.VIDEO, 0)
        book.discard()
        assert not list(where.iterdir())
        book.discard()


def test_failed_creation_leaves_no_file(monkeypatch: pytest.MonkeyPatch) -> None:
    with folder() as where:
        with monkeypatch.context() as patch:
            patch.setattr(os, "write", _full)
            with pytest.raises(OSError, match="No space"):
                Journal.create(where, KEYS, Stream.VIDEO, 0)
        assert not list(where.iterdir())
        Journal.create(where, KEYS, Stream.VIDEO, 0).discard()


def _full(_fd: int, _data: memoryview) -> int:
    raise OSError(28, "No space left on device")


def test_journal_rejects_appends_after_failed_write(monkeypatch: pytest.MonkeyPatch) -> None:
    """A record after the torn one would reuse its nonce and would look like damage."""
    with folder() as where:
        book = Journal.create(where, KEYS, Stream.VIDEO, 0)
        book.append(b"first", Millis(1), Millis(2))
        whole = book.file.stat().st_size
        write, room = os.write, [30]

        def little_room(fd: int, data: memoryview) -> int:
            if not room[0]:
                raise OSError(28, "No space left on device")
            taken, room[0] = min(len(data), room[0]), 0
            return write(fd, data[:taken])

        with monkeypatch.context() as patch:
            patch.setattr(os, "write", little_room)
            with pytest.raises(OSError, match="No space"):
                book.append(b"lost", Millis(2), Millis(3))
        torn = book.file.stat().st_size
        assert torn == whole + 30
        with pytest.raises(OSError, match="Bad file descriptor"):
            book.append(b"later", Millis(3), Millis(4))
        assert book.file.stat().st_size == torn
        recovered = recover(book.file, KEYS, Stream.VIDEO, 0)
        assert (recovered.data, recovered.damage) == (b"first", ())
        book.discard()


def test_find_sorts_journals_and_rejects_invalid_names() -> None:
    with folder() as where:
        for stream, index in [(Stream.AUDIT, 0), (Stream.VIDEO, 10), (Stream.VIDEO, 9)]:
            Journal.create(where, KEYS, stream, index).close()
        (where / "notes.txt").touch()
        assert [entry[:2] for entry in find(where)] == [(Stream.VIDEO, 9), (Stream.VIDEO, 10), (Stream.AUDIT, 0)]
        for name in (
            "0-9",
            "0-0000000000009",
            "3-000000000009",
            "0-00000000000²",
            "-000000000009",
            "0-00000000009x",
            "",
        ):
            file = where / f"{name}.journal"
            file.touch()
            with pytest.raises(MalformedError, match="is not the name of a journal"):
                find(where)
            file.unlink()
