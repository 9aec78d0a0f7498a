"""The data directory formats of released versions stay readable."""

from dataclasses import replace
from pathlib import Path

import cbor2

from consensus.records import pack, unpack
from node.chain.outbox_rows import read_wanted
from node.store.redo import LoggedStore
from node.store.rows import row_key
from node.testbed.doubles.memory_store import MemoryStore
from node.tron.outbox import TronOutboxEntry
from pipeline.proofs.deletion import Deletion
from pipeline.video.samples import read
from tests.vectors.home import CALL, DELETION, KEYS, PICTURES, RELEASES, ROWS, SENDING, SILENCE, UPDATES, WISH
from tests.vectors.stored import vector

STORED = {name: bytes.fromhex(data) for name, data in vector("home_v1").items() if name != "origin"}


def test_deletion_and_call_match_stored_encoding() -> None:
    assert unpack(Deletion, STORED["deletion"]) == DELETION
    assert pack(DELETION) == STORED["deletion"]
    assert read_wanted(STORED["call"]) == CALL
    assert pack(CALL) == STORED["call"]
    assert read_wanted(STORED["call_v1"]) == replace(CALL, value=0)
    assert "value" not in cbor2.loads(STORED["call_v1"])


def test_tron_outbox_entry_matches_stored_encoding() -> None:
    stored = bytes.fromhex(vector("sending_v1")["sending"])
    assert unpack(TronOutboxEntry, stored) == SENDING
    assert cbor2.loads(stored)["earlier"] == [SENDING.earlier[0]]
    assert pack(SENDING) == stored


async def test_redo_log_replays_latest_value_of_each_row(tmp_path: Path) -> None:
    assert [row_key(*row) for row in ROWS] == [*KEYS]
    (tmp_path / "redo").write_bytes(STORED["redo"])
    logged = await LoggedStore.open(MemoryStore(), tmp_path / "redo")
    assert {row: logged.peek(*row) for row in ROWS} == ROWS


def test_video_and_audio_samples_have_stored_offsets_and_times() -> None:
    pictures, heard = read([STORED["video"]], {}), read([STORED["sound"]], {})
    starts = [sum(pictures.durations[:at]) for at in range(len(PICTURES))]
    assert [pictures.begins + start for start in starts] == [*PICTURES]
    spans = zip(pictures.offsets, pictures.sizes, strict=True)
    assert [STORED["video"][at : at + size] for at, size in spans] == [*PICTURES.values()]
    assert (pictures.handler, pictures.scale, [*pictures.keys]) == (b"vide", 1000, [0])
    assert (heard.handler, heard.scale, heard.silence, heard.ends) == (b"soun", 48_000, SILENCE, 49_024)


def test_releases_and_update_state_match_stored_encoding() -> None:
    stored = vector("releases_v1")
    for name, expected in (("releases", RELEASES), ("wish", WISH), ("state", UPDATES)):
        data = bytes.fromhex(stored[name])
        assert unpack(type(expected), data) == expected
        assert pack(expected) == data
    first = cbor2.loads(bytes.fromhex(stored["releases"]))["releases"][0]
    assert (first["version"], first["number"], first["stages"][1]["percent"]) == ("0.2.0", 7, 100)
