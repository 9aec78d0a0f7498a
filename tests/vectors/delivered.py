"""The entries of `delivery_v1.json`: a drop, a received session's row, and what paired devices tell each other."""

from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from consensus.encoding import encode
from consensus.ids import NO_NETWORK, Digest, Millis, NodeId
from consensus.records import pack
from node.objectstore.backends import DirectoryObjectStore
from node.sessions.archive.drop import (
    CHUNKS,
    PARCELS,
    RECEIPT_DOMAIN,
    REPORT,
    DeliveryReceipt,
    DropAccess,
    DropReport,
    Parcel,
    receipt_name,
)
from node.sessions.devices.beacon import Beacon, DeviceMention, key_proof, seal_beacon
from node.sessions.received.rows import SessionOrigin
from node.store.index_entry import Remark, Whereabouts, hold_id, key_id
from node.wallet.vault import Secrets
from pipeline.proofs.handover_record import Recipient
from pipeline.proofs.manifest import Signed
from tests.vectors.spoken import CHUNK, SECRETS, SESSION, STRANGER, text

AT = Millis(1_790_000_000_000)
WORKSTATION = SECRETS.identity
ARCHIVE = Secrets(text(0x70), text(0x71), (text(0x72),)).identity
NODE = NodeId(WORKSTATION.public)
PARCEL = Parcel(b"a bundle", b"a network file", "Büro", True, 7, Digest(text(0x44)))
RECEIPT = DeliveryReceipt(SESSION, PARCEL.request, PARCEL.proofs, True)
BEACON = Beacon(
    NODE,
    tuple(key_proof(master, NODE) for master in SECRETS.masters),
    text(1, 8),
    (DeviceMention(STRANGER, text(9, 8)),),
    (DeviceMention(NodeId(text(0x12)), key_id(SECRETS.masters[0])),),
    AT,
)


def _drop_objects() -> dict[str, str]:
    with TemporaryDirectory() as folder:
        store = DirectoryObjectStore(Path(folder))
        sender = DropAccess(store, WORKSTATION, "to", ARCHIVE.public)
        collector = DropAccess(store, ARCHIVE, "from", WORKSTATION.public)
        parcel, body = sender.name(PARCELS, encode([SESSION, PARCEL.request, PARCEL.proofs])), pack(RECEIPT)
        sender.put(sender.name(CHUNKS, CHUNK), b"a sealed chunk")
        sender.put(parcel, pack(PARCEL))
        collector.put(receipt_name(parcel), pack(Signed(body, ARCHIVE.sign(RECEIPT_DOMAIN, NO_NETWORK, body))))
        collector.put(REPORT, pack(DropReport(AT, "a problem", (parcel,))))
        names = sorted(name for drop in (sender, collector) for name in store.names(f"{drop.prefix}/"))
        return {name: store.get(name).hex() for name in names}


def delivery_v1() -> dict[str, Any]:
    holder = Recipient(ARCHIVE.public, 0, 0, b"", text(0x50, 80))
    return {
        "origin": "Drops, received sessions and beacons of version 1, made by delivered.py with the keys of kept_v1.",
        "drop": _drop_objects(),
        "received": pack(SessionOrigin(holder, NODE, AT, 2, 5000, 600, b"a deletion")).hex(),
        "beacon": seal_beacon(BEACON, SECRETS.masters[0]).hex(),
        "whereabouts": Whereabouts(NODE, "laptop", 90_000, hold_id(Remark(AT, "case 17"))).to_bytes().hex(),
    }
