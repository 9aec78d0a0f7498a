"""Golden vectors: data of every released version stays readable, and the generator never overwrites a vector."""

import hmac
import json
from base64 import b64decode
from pathlib import Path
from typing import Any

import cbor2
import pytest
from blake3 import blake3
from Crypto.Cipher import ChaCha20
from nacl.bindings import crypto_aead_xchacha20poly1305_ietf_decrypt
from nacl.signing import VerifyKey

from consensus.ids import Millis, Network, NodeId, SessionId
from consensus.records import pack, unpack
from node.sessions.index import metadata_archive
from node.sessions.index.pointer import LABEL, read_pointer
from node.wallet.vault import account_address, encode_secrets, open_vault
from pipeline.proofs.manifest import (
    Chunk,
    Head,
    Incident,
    Listing,
    Manifest,
    Opening,
    Signed,
    identity,
    open_opening,
    signed_by,
)
from pipeline.proofs.policy import Policy, extract_policy, policy_digest, verify_policy
from tests.vectors import make, spoken
from tests.vectors.stored import FOLDER, vector

RECORDS = vector("records_v1")


@pytest.mark.parametrize("entry", RECORDS["records"], ids=lambda entry: entry["class"])
def test_version_1_record_matches_stored_encoding(entry: dict[str, Any]) -> None:
    (record,) = (record for record in make.RECORDS if type(record).__name__ == entry["class"])
    packed = bytes.fromhex(entry["packed"])
    assert unpack(type(record), packed) == record
    assert pack(record) == packed
    assert make.shown(cbor2.loads(packed)) == entry["fields"]


@pytest.mark.parametrize("entry", RECORDS["records"], ids=lambda entry: entry["class"])
def test_record_id_is_domain_separated_hash_of_its_bytes(entry: dict[str, Any]) -> None:
    (record,) = (record for record in make.RECORDS if type(record).__name__ == entry["class"])
    packed, fields = bytes.fromhex(entry["packed"]), entry["fields"]
    match record:
        case Opening() | Head() | Listing() | Manifest():
            name = {"Opening": b"opening", "Head": b"head", "Listing": b"listing", "Manifest": b"manifest"}
            by_hand = blake3(b"lucid/" + name[entry["class"]] + b"/v1" + make.NETWORK + packed).digest()
            assert identity(record, make.NETWORK).hex() == entry["identity"] == by_hand.hex()
        case Chunk():
            position = bytes([fields["stream"]]) + fields["index"].to_bytes(8, "big")
            hashes = bytes.fromhex(fields["file"] + fields["commitment"] + fields["segments"])
            by_hand = blake3(b"\x00" + position + hashes + fields["size"].to_bytes(8, "big")).digest()
            assert record.leaf().hex() == entry["leaf"] == by_hand.hex()
        case Signed():
            signer = bytes.fromhex(entry["signer"])
            assert signed_by(record, Opening, signer, make.NETWORK)
            assert not signed_by(record, Manifest, signer, make.NETWORK)
            assert open_opening(record) == make.OPENING
        case _:
            assert entry.keys() == {"class", "packed", "fields"}


def test_every_record_class_has_a_vector() -> None:
    assert [entry["class"] for entry in RECORDS["records"]] == [type(record).__name__ for record in make.RECORDS]
    assert len({entry["class"] for entry in RECORDS["records"]}) == 10


SPOKEN_AND_KEPT = [
    pytest.param(entry, stored, id=entry.name)
    for entries, name in (
        (spoken.SPOKEN, "spoken_v1"),
        (spoken.SPOKEN_LATER, "spoken_v2"),
        (spoken.SPOKEN_TENANCY, "spoken_v3"),
        (spoken.KEPT, "kept_v1"),
    )
    for entry, stored in zip(entries, vector(name)["entries"], strict=True)
]


@pytest.mark.parametrize(("entry", "stored"), SPOKEN_AND_KEPT)
def test_message_or_stored_record_matches_stored_encoding(entry: spoken.Entry, stored: dict[str, str]) -> None:
    assert entry.name == stored["name"]
    data = bytes.fromhex(stored["bytes"])
    assert entry.read(data) == entry.thing
    assert entry.write(entry.thing) == data
    body = data[1:] if data[:1] == b"\x01" else data  # anti-entropy frames have a version byte before the CBOR
    assert cbor2.dumps(cbor2.loads(body), canonical=True) == body


def test_version_1_vault_opens() -> None:
    stored = vector("kept_v1")["vault"]
    assert open_vault(bytes.fromhex(stored["closed"]), stored["passphrase"].encode()) == spoken.SECRETS
    assert open_vault(bytes.fromhex(stored["open"]), None) == spoken.SECRETS
    assert encode_secrets(spoken.SECRETS).hex() == stored["secrets"]


def test_vault_with_former_accounts_opens() -> None:
    stored = vector("vault_v2")
    for name, phrase in (("closed", stored["passphrase"].encode()), ("open", None)):
        opened = open_vault(bytes.fromhex(stored[name]), phrase)
        assert opened == spoken.ROTATED
        assert [account_address(key).hex() for key in (*opened.former, opened.account_key)] == stored["addresses"]
    assert encode_secrets(spoken.ROTATED).hex() == stored["secrets"]


def test_export_with_era_secrets_opens() -> None:
    stored = vector("vault_v3")
    assert open_vault(bytes.fromhex(stored["closed"]), stored["passphrase"].encode()) == spoken.EXPORTED
    assert encode_secrets(spoken.EXPORTED).hex() == stored["secrets"]


def decrypt_independently(secret: str, salt: bytes, label: bytes, sealed: bytes, head: bytes) -> bytes:
    """Decrypt with libsodium directly, using a key derived by HKDF (RFC 5869) over BLAKE2b."""
    first = hmac.digest(salt, bytes.fromhex(secret), "blake2b")
    key = hmac.digest(first, label + b"\x01", "blake2b")
    return crypto_aead_xchacha20poly1305_ietf_decrypt(sealed[24:], label + head, sealed[:24], key[:32])


def test_version_1_metadata_archive_and_pointer_decrypt_independently() -> None:
    stored = vector("kept_v1")
    kept, pointer = stored["dossier"], bytes.fromhex(stored["pointer"]["body"])
    sealed, session = bytes.fromhex(kept["sealed"]), SessionId(bytes.fromhex(kept["session"]))
    assert metadata_archive.unseal(sealed, session, bytes.fromhex(kept["secret"])) == spoken.DOSSIER
    assert read_pointer(pointer, spoken.SECRETS) == spoken.PLACEMENT
    assert sealed[:1] == b"\x01"
    assert decrypt_independently(kept["secret"], session, metadata_archive.LABEL, sealed[1:], session) == pack(
        spoken.DOSSIER
    )
    master, head = stored["pointer"]["master"], pointer[:5]
    assert head == b"\x01" + (2).to_bytes(4, "big")
    assert decrypt_independently(master, LABEL, LABEL, pointer[5:], head) == pack(spoken.PLACEMENT)


def test_version_1_replica_is_plain_chacha20_of_sealed_file() -> None:
    stored = vector("replica_v1")
    first = hmac.digest(bytes.fromhex(stored["session"]), bytes.fromhex(stored["secret"]), "blake2b")
    secret = hmac.digest(first, b"lucid/replica/v1\x01", "blake2b")[:32]
    assert secret.hex() == stored["replica_secret"]
    for file in stored["files"]:
        data = bytes.fromhex(file["begins"]).ljust(file["size"], b"\0")
        chunk = blake3(data).digest()
        assert chunk.hex() == file["chunk"]
        for j, kept in enumerate(file["replicas"]):
            key = blake3(b"lucid/replica/v1" + chunk + bytes((j,)), key=secret).digest()
            replica = ChaCha20.new(key=key, nonce=bytes(12)).encrypt(data)
            leaves = [blake3(replica[at : at + 16_384]).digest() for at in range(0, len(replica), 16_384)]
            actual = {
                "begins": replica[:200].hex(),
                "hash": blake3(replica).hexdigest(),
                "root": make.root(leaves).hex(),
            }
            assert actual == kept


def test_every_vector_documents_its_origin() -> None:
    files = sorted(FOLDER.glob("*.json"))
    readme = (FOLDER / "README.md").read_text()
    assert len(files) >= 9
    for file in files:
        assert len(json.loads(file.read_text())["origin"]) > 20
        assert f"`{file.name}`" in readme


@pytest.mark.component
def test_generator_reproduces_vectors_and_never_overwrites(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert make.main(tmp_path) == 0
    for name in make.MAKERS:
        made, stored = json.loads((tmp_path / f"{name}.json").read_text()), vector(name)
        if name == "sealed_v2":  # another Zstandard version may compress the second chunk differently
            made["chunks"].pop(1)
            stored["chunks"].pop(1)
        if name == "consensus_v1":  # its blocks follow older rules and are only decoded (test_agreed)
            stored.pop("history")
            stored["genesis"] = {part: stored["genesis"][part] for part in made["genesis"]}
        assert made == stored
    (tmp_path / "merkle.json").write_text("kept")
    (tmp_path / "hkdf.json").unlink()
    capsys.readouterr()
    assert make.main(tmp_path) == 1
    assert (tmp_path / "merkle.json").read_text() == "kept"
    assert (tmp_path / "hkdf.json").exists()
    assert capsys.readouterr().out.count("exists and stays as it is") == len(make.MAKERS) - 1


def test_policy_is_canonical_and_signed_by_owner() -> None:
    of = vector("policy_v1")
    network, signer, body = (bytes.fromhex(of[name]) for name in ("network", "signer", "body"))
    policy = unpack(Policy, body)
    assert pack(policy) == body
    assert make.shown(cbor2.loads(body)) == of["policy"]
    digest = blake3(b"lucid/policy/v1" + network + body).digest()
    assert policy_digest(policy, Network(network)).hex() == of["digest"] == digest.hex()
    parts = [one.split(" ") for one in of["incidents"]]
    assert [part[:2] for part in parts] == [["policy", "1/2"], ["policy", "2/2"]]
    outer = cbor2.loads(b64decode("".join([part[2] for part in parts])))
    VerifyKey(signer).verify(b"lucid/policy/v1" + network + outer["body"], outer["signature"])
    assert outer["body"] == body
    signed = extract_policy([Incident(Millis(0), False, what) for what in of["incidents"]])
    assert signed is not None
    assert verify_policy(signed, digest, NodeId(signer), Network(network)) == policy
