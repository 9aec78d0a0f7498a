"""Generator for `index_v1.json`: index updates from two devices about two sessions, some of them concurrent."""

from dataclasses import asdict
from typing import Any, Final

from consensus.ids import Millis, NodeId, SessionId
from node.store.index import Body, Index

MASTERS: Final = tuple(bytes(range(start, start + 32)) for start in (0x00, 0x20))
ONE, TWO = SessionId(bytes(range(0x40, 0x60))), SessionId(bytes(range(0x60, 0x80)))
NOW: Final = Millis(1_700_000_000_000)


def told(index: Index) -> list[dict[str, Any]]:
    """Return an index's entries as JSON, omitting the fields of later releases unless they are set."""
    unset = [("deletion", None), ("bookmarks", ()), ("released_holds", ())]
    return [
        {name: value for name, value in asdict(entry).items() if (name, value) not in unset}
        | {"session": entry.session.hex(), "dossier": (entry.dossier or b"").hex()}
        for entry in index.entries().values()
    ]


def index_v1() -> dict[str, Any]:
    """Return the updates out of order, and the result of merging them."""
    desktop = Index(MASTERS[:1], 1, lambda: bytes(8))
    laptop = Index(MASTERS, 2, lambda: bytes(range(8)))
    bodies: list[Body | None] = [
        desktop.start(ONE, NOW, b"place"),
        desktop.hold(ONE, NOW, "old"),
        desktop.label(ONE, "Größe"),
        desktop.note(ONE, NOW, "two\nlines"),
        desktop.add_device(NodeId(ONE), NOW, "desk"),
    ]
    for body in bodies:
        laptop.merge(body or b"")
    bodies += [
        laptop.release(ONE),
        desktop.hold(ONE, Millis(NOW + 1), "new"),
        laptop.label(TWO, "x"),
        laptop.label(TWO, ""),
    ]
    bodies.append(laptop.start(TWO, NOW))
    known = Index(MASTERS, 3)
    made = [body for body in reversed(bodies) if body is not None]
    for body in made:
        known.merge(body)
    origin = "Bodies of the session index of version 1 as first released, made by make.py with pycrdt 0.14.13."
    return {
        "origin": origin,
        "masters": [master.hex() for master in MASTERS],
        "bodies": [body.hex() for body in made],
        "entries": told(known),
        "devices": {device.node.hex(): device.name for device in known.devices()},
    }
