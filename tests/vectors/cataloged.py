"""The entries of `catalog_v1.json`: an index page, its contents and the records that point to it."""

from typing import Any

from consensus.ids import Digest, NodeId
from node.overlay.replica_protocol import replica_frames
from node.overlay.replica_protocol.index_pages import page_name
from node.sessions.index import metadata_archive
from node.sessions.index.catalog_format import (
    HolderRecord,
    IndexPage,
    PageHolder,
    PagePointer,
    page_roots,
    write_holder_record,
    write_page_pointer,
)
from node.sessions.index.pointer import write_pointer
from tests.vectors.spoken import CHUNK, PLACEMENT, SECRETS, SESSION, STRANGER, text

OWNER = NodeId(SECRETS.identity.public)
HOLDERS = HolderRecord.of(SESSION, {CHUNK: [(STRANGER, 2), (NodeId(text(0x11)), 0)]})
PAGE = IndexPage((Digest(text(0x22)),), (write_pointer(PLACEMENT, SECRETS), write_holder_record(HOLDERS, 1, SECRETS)))
NAME = page_name(OWNER, PAGE.to_bytes())
ROOTS = page_roots(PAGE.to_bytes(), NAME, SECRETS)
POINTER = PagePointer(
    OWNER, NAME, len(PAGE.to_bytes()), 7, Digest(text(0x33)), ROOTS, (PageHolder(STRANGER, 1),), PAGE.replaces
)


def catalog_v1() -> dict[str, Any]:
    return {
        "origin": "The catalog of version 1, made by cataloged.py with the keys of kept_v1.",
        "page": PAGE.to_bytes().hex(),
        "name": NAME.hex(),
        "roots": [root.hex() for root in ROOTS],
        "page_pointer": write_page_pointer(POINTER, SECRETS).hex(),
        "dossier_parts": metadata_archive.seal_index((PLACEMENT,), SESSION, SECRETS.session_secret(2, SESSION)).hex(),
        "revocation": replica_frames.encode_revoked(CHUNK, STRANGER).hex(),
    }
