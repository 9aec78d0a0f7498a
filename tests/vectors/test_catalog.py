"""The index pages that storage nodes keep for an owner stay readable."""

import json
from pathlib import Path

import cbor2
from blake3 import blake3

from node.overlay.replica_protocol import replica_frames
from node.sessions.index import metadata_archive
from node.sessions.index.catalog_format import IndexPage, read_holder_record, read_page_pointers
from node.sessions.index.pointer import read_pointer
from tests.vectors import cataloged
from tests.vectors.spoken import CHUNK, PLACEMENT, SECRETS, SESSION, STRANGER

STORED = json.loads((Path(__file__).parent / "catalog_v1.json").read_text())


def test_catalog_matches_released_vector():
    assert cataloged.catalog_v1() == STORED


def test_stored_page_resolves_to_its_session():
    data, body = bytes.fromhex(STORED["page"]), bytes.fromhex(STORED["page_pointer"])
    page, (pointer,) = IndexPage.from_bytes(data), read_page_pointers([body], SECRETS).values()
    assert cbor2.loads(data) == [1, list(page.replaces), list(page.bodies)]
    assert pointer.name == blake3(b"lucid/index-page/v1" + pointer.owner).digest()[:16] + blake3(data).digest()[:16]
    assert read_pointer(page.bodies[0], SECRETS) == PLACEMENT
    assert (STRANGER, 2) in read_holder_record(page.bodies[1], SECRETS).by_file()[CHUNK[:8]]
    index = bytes.fromhex(STORED["dossier_parts"])
    assert metadata_archive.open_index(index, SESSION, SECRETS.session_secret(2, SESSION)) == (PLACEMENT,)
    assert replica_frames.read(bytes.fromhex(STORED["revocation"])) == replica_frames.HolderRevoked(CHUNK, STRANGER)
