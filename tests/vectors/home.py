"""Generator for `home_v1.json`: data directory formats that no other vector covers. The redo log is encoded
independently here.
"""

from typing import Any, Final

from blake3 import blake3

from consensus.encoding import Value, encode
from consensus.ids import Address, Digest, Millis, NodeId
from consensus.records import pack, to_value
from node.appliance.installed_versions import Switch, Trial, UpdateState
from node.appliance.release_info import Release, Releases, RolloutStage, Wheelhouse
from node.chain.outbox_rows import WantedCall
from node.store import Key
from node.tron.outbox import TronOutboxEntry
from node.tron.responses import OutcomeState
from node.updates.preferences import UpdatePreferences
from pipeline.proofs.deletion import Cause, Deletion
from pipeline.sources import sound
from pipeline.video import boxes
from tests.vectors.spoken import SESSION, text

DELETION: Final = Deletion(
    SESSION, Digest(text(0x40)), NodeId(text(0x60)), Millis(1_700_000_000_000), Cause.RETENTION, "älter", 3, 1 << 33
)
CALL: Final = WantedCall(
    7,
    Address(text(0x10, 20)),
    Address(text(0x20, 20)),
    b"data",
    75_000,
    Millis(5),
    b"signed",
    (),
    b"",
    0,
    ok=True,
    value=9,
)
SENDING: Final = TronOutboxEntry(
    b"raw", (text(0x50, 65),), OutcomeState.FAILED, 85_741_777, 64_285, 6_773_500, "REVERT: älter", (text(0x60),)
)
ROWS: Final[dict[tuple[str, Key], bytes | None]] = {
    ("sessions", (SESSION,)): b"an opening",
    ("chunks", (SESSION, 1, 1 << 33)): b"a row",
    ("replicas", ("at", b"\0\xff\0")): None,
}
"""The final values of three rows; one has been deleted."""
KEYS: Final = (
    b"\x07sessions\0\0\x06" + SESSION + b"\0\0",
    b"\x07chunks\0\0\x06" + SESSION + b"\0\0\x05" + (1).to_bytes(8, "big") + b"\x05" + (1 << 33).to_bytes(8, "big"),
    b"\x07replicas\0\0\x07at\0\0\x06\0\xff\xff\0\xff\0\0",
)
PICTURES: Final = {0: b"a keyframe", 200: b"another picture", 700: b"a third"}
PARAMETERS: Final = [bytes.fromhex("6742c00a"), bytes.fromhex("68ce3c80")]
SILENCE: Final = bytes.fromhex("210049900219002380")


def redo() -> bytes:
    """Return a redo log of two commits, the second overwriting rows of the first."""
    head = b"LUCRLOG1" + text(0x90, 16)
    older: list[Value] = [[KEYS[0], b"older"], [KEYS[2], b"gone"]]
    newest: list[Value] = [[key, value] for key, value in zip(KEYS, ROWS.values(), strict=True)]
    bodies = [encode(older), encode(newest)]
    checks = [blake3(head + body).digest(length=8) for body in bodies]
    entries = [
        b"LUCR" + len(body).to_bytes(4, "big") + check + body for check, body in zip(checks, bodies, strict=True)
    ]
    return head + b"".join(entries)


def video() -> bytes:
    """Return a video segment of three frames."""
    frames = [boxes.frame(at, ms, one, key=at == 1) for at, (ms, one) in enumerate(PICTURES.items(), 1)]
    return boxes.segment_header(PARAMETERS, 64, 48) + b"".join(frames)


def audio() -> bytes:
    """Return an audio segment of silence: two fragments one second apart."""
    return sound.segment_header() + sound.fragment(1, 0, [SILENCE] * 2) + sound.fragment(2, 48_000, [SILENCE])


def home_v1() -> dict[str, Any]:
    """Return the encoding of each format."""
    older = to_value(CALL)
    assert isinstance(older, dict)
    del older["value"]
    return {
        "origin": "Records, log and tracks of version 1 as released, and a call of version 2, made by home.py.",
        "deletion": pack(DELETION).hex(),
        "call": pack(CALL).hex(),
        "call_v1": encode({**older, "v": 1}).hex(),
        "redo": redo().hex(),
        "video": video().hex(),
        "sound": audio().hex(),
    }


def sending_v1() -> dict[str, Any]:
    """Return the stored record of a TRON transaction."""
    return {"origin": "A record of version 1, made by home.py.", "sending": pack(SENDING).hex()}


WHEELS: Final = Wheelhouse("cp311-aarch64", ("lucid_node-0.2.0-py3-none-any.whl", "trio-0.35.0-py3-none-any.whl"))
STAGES: Final = (RolloutStage(0, 5), RolloutStage(72, 100))
RELEASES: Final = Releases((Release("0.2.0", 7, Millis(1_800_000_000_000), STAGES, (WHEELS,)),))
WISH: Final = UpdatePreferences("0.2.0", Millis(1_800_000_000_001))
_TRIAL: Final = Trial(Millis(5), "0.2.0", "0.3.0", 8, ("0.3.0",), "it crashed")
_SWITCH: Final = Switch(Millis(4), "0.1.0", "0.2.0", (), "")
UPDATES: Final = UpdateState(
    "/srv/releases", bytes(32), 7, ("0.2.0", "0.1.0"), ("0.1.9",), _TRIAL, (_SWITCH,), Millis(6)
)


def releases_v1() -> dict[str, Any]:
    """Return a publisher's release list and a node's stored update state."""
    made = {"releases": RELEASES, "wish": WISH, "state": UPDATES}
    return {"origin": "Records of version 1, made by home.py.", **{name: pack(one).hex() for name, one in made.items()}}
