"""Drops and beacons stay readable, and are as docs/internals/formats/storage.md specifies them."""

import json
from pathlib import Path

import cbor2
from blake3 import blake3
from nacl import bindings

from consensus.records import unpack
from node.sessions.archive.drop import Parcel
from node.sessions.devices.beacon import read_beacon
from pipeline.sealing.seal import expand, extract
from tests.vectors import delivered
from tests.vectors.delivered import ARCHIVE, BEACON, NODE, PARCEL, WORKSTATION
from tests.vectors.spoken import SECRETS, SESSION

STORED = json.loads((Path(__file__).parent / "delivery_v1.json").read_text())


def test_delivery_matches_released_vector():
    assert delivered.delivery_v1() == STORED


def test_archive_finds_and_opens_a_parcel_as_specified():
    label = b"lucid/drop/v1"
    own = bindings.crypto_sign_ed25519_sk_to_curve25519(ARCHIVE.secret)
    secret = extract(label, bindings.crypto_scalarmult(own, bindings.crypto_sign_ed25519_pk_to_curve25519(NODE)))
    purpose = label + WORKSTATION.public + ARCHIVE.public + b"to"
    names, keys = expand(secret, purpose, 40), expand(extract(purpose, secret), label, 64)
    subject = cbor2.dumps([SESSION, PARCEL.request, PARCEL.proofs])
    name = f"parcels/{blake3(subject, key=names[8:]).hexdigest(length=16)}"
    sealed = bytes.fromhex(STORED["drop"][f"{names[:8].hex()}/{name}"])
    content = bindings.crypto_aead_xchacha20poly1305_ietf_decrypt(sealed[24:], name.encode(), sealed[:24], keys[:32])
    assert unpack(Parcel, content) == PARCEL


def test_stored_beacon_proves_each_master_key():
    assert read_beacon(NODE, [bytes.fromhex(STORED["beacon"])], SECRETS.masters[0]) == BEACON
    assert [*BEACON.proofs] == [expand(extract(NODE, key), b"lucid/key-proof/v1", 16) for key in SECRETS.masters]
