"""An independent checker of Lucid's proofs, written from docs/internals/formats.md and the golden vectors alone.

    pip install blake3 cbor2 pycryptodome pynacl zstandard
    python3 lucid_check.py FILE [--passphrase-file FILE] [--out DIR]

It shares no code with Lucid and never uses the network. It stops at the first fault. Headings and check numbers are
those of the specification. Start reading at `check_file`, near the end. For a whole recording you can skip the
sections Excerpt, Cut points and Exhibit. Decrypted content is held in temporary files while the checker runs.

Exit codes: 0 intact, 1 not valid, 2 wrong usage, 3 not checked.
"""

import argparse
import base64
import getpass
import hashlib
import heapq
import hmac
import io
import json
import os
import re
import shutil
import struct
import sys
import tempfile
import time
import unicodedata
import zipfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import partial
from itertools import groupby, islice, pairwise
from pathlib import Path
from typing import IO, Any

try:
    import cbor2
    import zstandard
    from blake3 import blake3
    from Crypto.Hash import keccak
    from nacl.bindings import crypto_aead_xchacha20poly1305_ietf_decrypt as xchacha_decrypt
    from nacl.exceptions import CryptoError
    from nacl.pwhash import argon2id
    from nacl.signing import VerifyKey
except ImportError as import_error:
    print(f"NOT CHECKED: {import_error}: run `pip install blake3 cbor2 pycryptodome pynacl zstandard`")
    sys.exit(3)

Record = dict[str, Any]
Rule = Callable[[Any], bool]
Opener = Callable[[], IO[bytes]]

STREAMS = ("video", "audit", "sound")
VIDEO, AUDIT, SOUND = range(3)
LAST, RAW = 1, 2
EPHEMERAL = 0
ZEROS = bytes(32)
PLAINTEXT_BYTES = 64_000_000
FORWARDED = "handover-for-lucid-0.8.0.cbor"
WAITING = "waiting for the first guest"
WAITS = (WAITING, f"{WAITING}; the process that sees the screen was still starting")
LOCKED = "the passphrase is needed: add --passphrase-file FILE, or run this in a terminal and type it"
NO_RECIPIENT = "no passphrase opens this file: ask the sender for one that has a passphrase"


class NotValidError(Exception):
    """The evidence breaks a rule of the specification."""


class NotCheckedError(Exception):
    """The checker cannot reach a verdict."""


def require(condition: object, fault: str) -> None:
    """End the check with the verdict NOT VALID unless the condition holds."""
    if not condition:
        raise NotValidError(fault)


# Records: each rule says whether a decoded value has the specified type.


def _number(most: int = 2**64 - 1, least: int = 0) -> Rule:
    return lambda value: type(value) is int and least <= value <= most


def _bytes(most: int = sys.maxsize, least: int = 0) -> Rule:
    return lambda value: type(value) is bytes and least <= len(value) <= most


def _text(most: int) -> Rule:
    return lambda value: type(value) is str and len(value) <= most


def _array(rule: Rule, most: int = sys.maxsize) -> Rule:
    return lambda value: type(value) is list and len(value) <= most and all(map(rule, value))


def _bool(value: Any) -> bool:
    return type(value) is bool


def _record(**fields: Rule) -> Rule:
    fields["v"] = _number(1, 1)
    return lambda value: (
        type(value) is dict and value.keys() == fields.keys() and all(fields[name](value[name]) for name in fields)
    )


U64, B32, B64, STREAM = _number(), _bytes(32, 32), _bytes(64, 64), _number(2)
SIGNED = _record(body=_bytes(), signature=B64)
# fmt: off
OPENING = _record(
    session=B32, network=B32, owner=_bytes(20, 20), uuid=_bytes(16, 16), ephemeral=B32, identity=B32, started=U64,
    policy=B32, streams=_array(STREAM, 8), codec=_text(200), recorder=_text(200), device=B32,
    chunk_low=U64, chunk_high=U64, chunk_age_ms=U64, key_generation=U64,
)
TAIL = _record(stream=STREAM, index=U64, size=U64, digest=B32)
HEAD = _record(session=B32, number=U64, at=U64, previous=B32, leaves=_array(B32, 2**20), tails=_array(TAIL, 8))
CHUNK = _record(
    stream=STREAM, index=U64, file=B32, commitment=B32, segments=B32, size=U64, plain=U64,
    flags=_number(3), gaps=_number(16384), first=U64, last=U64,
)
LISTING = _record(chunks=_array(CHUNK, 2**20))
GAP = _record(stream=STREAM, offset=U64, first=U64, last=U64, reason=_text(200))
INCIDENT = _record(at=U64, damaging=_bool, what=_text(1000))
PARTICIPANT = _record(role=_number(2, 1), key=B32, signature=B64)
MANIFEST = _record(
    session=B32, opening=B32, ended=U64, complete=_bool, reason=_text(1000), closer=_number(1),
    chunk_count=U64, root=B32, listing=B32, heads=U64, last_head=B32,
    gaps=_array(GAP, 49152), incidents=_array(INCIDENT, 4096), participants=_array(PARTICIPANT, 64),
)
RIGHTS, NAMES = _array(_text(32), 32), _array(_text(200), 64)
HOURS = _record(days=_number(127, 1), first=_number(1439), end=_number(1440))
ZONE = _record(x=U64, y=U64, width=U64, height=U64)
POLICY = _record(
    rights=RIGHTS, begin=RIGHTS, files=NAMES, no_files=NAMES, file_bytes=U64, guests=_array(B32, 64),
    hours=_array(HOURS, 64), clock=_text(64), visit_s=U64, covered=NAMES, applications=NAMES, ends=_bool,
    zones=_array(ZONE, 64),
)
# fmt: on
DELETION = _record(session=B32, manifest=B32, by=B32, at=U64, cause=_number(1), reason=_text(500), chunks=U64, size=U64)
RECIPIENT = _record(key=_bytes(32), passes=_number(16), memory=_number(2**28), salt=_bytes(16), sealed=_bytes(256))
HANDOVER = _record(session=B32, recipients=_array(RECIPIENT, 64))
FORWARDED_HANDOVER = _record(by=B32, handover=HANDOVER)
TIMESTAMPS = _record(tokens=_array(_record(kind=_number(2), number=U64, response=_bytes(32768)), 2**20))
DISCLOSURE = _record(key=B32, ranges=_array(_record(start=U64, stop=U64), 4096), blocks=_bytes(), siblings=_bytes())


# Common rules


def encode(value: Any) -> bytes:
    """Return the only permitted encoding of a value."""
    return cbor2.dumps(value, canonical=True)


def decode(data: bytes, rule: Rule, name: str) -> Any:
    """Decode a value. Encoding it again exposes tags, trailing bytes and every other second encoding."""
    try:
        value = cbor2.loads(data)
    except Exception as error:  # cbor2 passes on the errors of the types that tags name
        raise NotValidError(f"{name} is not CBOR") from error
    require(rule(value) and encode(value) == data, f"{name} does not have the specified fields and encoding")
    return value


def hashed(data: bytes, key: bytes | None = None) -> bytes:
    """Return H(data), or its keyed hash."""
    return (blake3(data) if key is None else blake3(data, key=key)).digest()


def merkle_levels(leaves: list[bytes]) -> list[list[bytes]]:
    """Return the levels of a Merkle tree, from the leaves up."""
    levels = [leaves]
    while len(level := levels[-1]) > 1:
        pairs = [level[at : at + 2] for at in range(0, len(level), 2)]
        levels.append([hashed(b"\1" + b"".join(pair)) if len(pair) == 2 else pair[0] for pair in pairs])
    return levels


def merkle_root(leaves: list[bytes]) -> bytes:
    """Return the root of a Merkle tree."""
    return hashed(b"\2" + struct.pack(">Q", len(leaves)) + b"".join(merkle_levels(leaves)[-1]))


def leaf(chunk: Record) -> bytes:
    """Return a chunk's leaf."""
    fields = (chunk[name] for name in ("stream", "index", "file", "commitment", "segments", "size"))
    return hashed(b"\0" + struct.pack(">BQ32s32s32sQ", *fields))


def file_name(chunk: Record) -> str:
    """Return the name in a bundle of a chunk's file, or of the file that a tail covers."""
    return f"chunks/{STREAMS[chunk['stream']]}-{chunk['index']:08}.sealed"


def read_at(file: IO[bytes], position: int, size: int) -> bytes:
    """Read part of a file."""
    file.seek(position)
    return file.read(size)


# Proof bundle


def tar_header(name: bytes, size: int) -> bytes:
    """Return the header that a bundle has for a file."""
    mode = b"0000600\0" if name == FORWARDED.encode() else b"0000644\0"
    before = name.ljust(100, b"\0") + mode + b"0000000\0" * 2 + b"%011o\0" % size + b"00000000000\0"
    after = b"0".ljust(101, b"\0") + b"ustar\x0000".ljust(72, b"\0") + b"0000000\0" * 2
    return (before + b"%06o\0 " % sum(before + b" " * 8 + after) + after).ljust(512, b"\0")


def index_archive(file: IO[bytes]) -> dict[str, tuple[int, int]]:
    """Check 1, the archive: return the position and size of each file in it."""
    files: dict[str, tuple[int, int]] = {}
    position = 0
    while any(header := read_at(file, position, 512)):
        name = header[:100].rstrip(b"\0")
        size = int(header[124:135], 8) if re.fullmatch(b"[0-7]{11}", header[124:135]) else 0
        if header != tar_header(name, size):
            is_tar = header[148:154] == b"%06o" % sum(header[:148] + b" " * 8 + header[156:])
            require(is_tar or position == 0, "the archive has a damaged header")
            raise NotCheckedError("this is not a proof as Lucid writes it: unpack it, or ask for the original file")
        require(name.decode("latin-1") not in files, f"the archive has {name!r} twice")
        files[name.decode("latin-1")] = (position + 512, size)
        if name == b"lucid-bundle":  # a newer layout may break every other rule
            layout = re.match(rb"([1-9][0-9]*)\n", read_at(file, position + 512, min(size, 200)))
            if layout and int(layout[1]) > 4:
                raise NotCheckedError(f"it is a bundle of layout {int(layout[1])}: use a newer checker")
        require(not any(read_at(file, position + 512 + size, -size % 512)), "the archive has data between its files")
        position += 512 + size + -size % 512
    if not files:
        raise NotCheckedError("this file holds no proof: ask for the original file")
    require(read_at(file, position, 1024) == bytes(1024), "the archive is cut off")
    while rest := file.read(2**20):
        require(not any(rest) and len(rest) % 512 == 0, "the archive has data after its end")
    return files


class Bundle:
    """A bundle's archive, and its records with valid signatures."""

    def __init__(self, file: IO[bytes]) -> None:
        self.file = file
        self.files = index_archive(file)
        self.opening: Record = decode(self.body("opening.cbor"), OPENING, "the opening")
        self.signed("opening", self.load("opening.cbor", SIGNED), OPENING, self.opening["identity"])
        self.manifest: Record = decode(self.body("manifest.cbor"), MANIFEST, "the manifest")
        closer = self.opening["ephemeral" if self.manifest["closer"] == EPHEMERAL else "identity"]
        self.signed("manifest", self.load("manifest.cbor", SIGNED), MANIFEST, closer)
        signed_heads = self.load("heads.cbor", _array(SIGNED))
        self.heads = [self.signed("head", head, HEAD, self.opening["ephemeral"]) for head in signed_heads]
        self.listing: Record = self.load("listing.cbor", LISTING)
        self.chunks: list[Record] = self.listing["chunks"]
        self.present = [chunk for chunk in self.chunks if file_name(chunk) in self.files]
        self.is_excerpt = self.read("lucid-bundle").startswith(b"4\n")
        self.forwarded_by = b""
        self.tails: dict[str, list[Record]] = {}
        for head in self.heads:
            for tail in head["tails"]:
                self.tails.setdefault(file_name(tail), []).append(tail)

    def read(self, name: str) -> bytes:
        """Return the content of a file."""
        require(name in self.files, f"{name} is missing")
        return read_at(self.file, *self.files[name])

    def load(self, name: str, rule: Rule) -> Any:
        """Decode a file."""
        return decode(self.read(name), rule, name)

    def body(self, name: str) -> bytes:
        """Return the body of a signed file, which may name the key that verifies it."""
        return bytes(self.load(name, SIGNED)["body"])

    def domain(self, name: str) -> bytes:
        """Return the prefix of signed and hashed data of one kind."""
        return f"lucid/{name}/v1".encode() + bytes(self.opening["network"])

    def digest(self, name: str, record: Record) -> bytes:
        """Return the digest of a record."""
        return hashed(self.domain(name) + encode(record))

    def verify(self, name: str, message: bytes, signature: bytes, key: bytes) -> None:
        """Check a signature in the domain `name`."""
        try:
            VerifyKey(key).verify(self.domain(name) + message, signature)
        except CryptoError as error:
            raise NotValidError(f"the signature of the {name} is wrong") from error

    def signed(self, name: str, signed: Record, rule: Rule, key: bytes) -> Record:
        """Check the signature of a `Signed`, and return the record in it."""
        self.verify(name, signed["body"], signed["signature"], key)
        return dict(decode(signed["body"], rule, f"the {name}"))

    def stream(self, stream: int) -> list[Record]:
        """Return the listed chunks of one stream."""
        return [chunk for chunk in self.chunks if chunk["stream"] == stream]


def check_layout(bundle: Bundle) -> None:
    """Check 1, the files: `lucid-bundle` and the listing name exactly those that are present."""
    required = ["lucid-bundle", "opening.cbor", "heads.cbor", "listing.cbor", "proofs.cbor", "manifest.cbor"]
    optional = ["anchors.cbor", "deletion.cbor", "handover.cbor", "timestamps.cbor"]
    optional = [name for name in optional if name in bundle.files]
    lines = "".join(f"{name}\n" for name in optional)
    if bundle.is_excerpt:
        layout = "4\n" + lines
        require("handover.cbor" in optional and "deletion.cbor" not in optional, "an excerpt cannot have these files")
        require(bundle.present, "the excerpt has no chunk")
    else:
        layout = {"": "1\n", "anchors.cbor\n": "2\n"}.get(lines, "3\n" + lines)
        require(len(bundle.present) in (0, len(bundle.chunks)), "some chunks are missing")
    require(bundle.read("lucid-bundle") == layout.encode(), "lucid-bundle does not state the files that are present")
    named = {*required, "manifest.json", *optional, *map(file_name, bundle.present)}
    if FORWARDED in bundle.files and "handover.cbor" not in optional:
        named.add(FORWARDED)
    require(named == set(bundle.files), f"files are missing or do not belong: {sorted(named ^ set(bundle.files))}")


def check_opening(opening: Record) -> None:
    """Check 2."""
    session = keccak.new(digest_bits=256, data=opening["owner"] + opening["uuid"] + opening["ephemeral"]).digest()
    require(opening["session"] == session, "the session ID is not derived from the opening")
    streams = opening["streams"]
    require(streams and streams == sorted(set(streams)), "the opening's streams are not ascending")


def check_manifest(bundle: Bundle) -> None:
    """Check 3, without the policy and the incidents."""
    opening, manifest = bundle.opening, bundle.manifest
    require(manifest["closer"] == EPHEMERAL or not manifest["complete"], "only the recorder can complete a session")
    require(manifest["session"] == opening["session"], "the manifest is of another session")
    require(manifest["opening"] == bundle.digest("opening", opening), "the manifest names another opening")
    require(all(gap["stream"] in opening["streams"] for gap in manifest["gaps"]), "a gap is in no recorded stream")
    consent = encode([opening["session"], opening["policy"], opening["started"]])
    for participant in manifest["participants"]:
        bundle.verify("consent", consent, participant["signature"], participant["key"])


def check_incidents(bundle: Bundle, *, accepts_loss: bool) -> str:
    """The incidents of check 3. They come last, so that the verdict can say whether everything else holds.

    Return the explanation of bytes that were lost before sealing, if there are any and they are accepted.
    """
    damage = [incident["what"] for incident in bundle.manifest["incidents"] if incident["damaging"]]
    if not damage:
        return ""
    unreadable = (
        "the header of the journal of [a-z]+/[0-9]+ was changed|the journal of [a-z]+/[0-9]+: record [0-9]+ "
        "(?:does not authenticate|was changed; ([0-9]{1,12}) bytes are lost)"
    )
    losses = [loss for what in damage if (loss := re.fullmatch(unreadable, what))]
    fault = f"the manifest reports damage: {damage[0]!r}"
    require(len(losses) == len(damage), fault)
    counted = sum(int(loss[1] or 0) for loss in losses)
    amount = str(counted) if all(loss[1] for loss in losses) else f"More than {counted}" if counted else "Some"
    explanation = (
        f"The {'sealed data is' if bundle.present and not bundle.is_excerpt else 'signed records are'} "
        f"unchanged. {amount} bytes were lost before sealing, by a power cut or a change, which the proof cannot tell "
        "apart."
    )
    require(accepts_loss, f"{fault}\n{explanation}\n  signer   {bundle.opening['identity'].hex()}")
    return explanation


def check_policy(bundle: Bundle) -> None:
    """Check 3, the policy."""
    parts = [entry["what"] for entry in bundle.manifest["incidents"] if re.match("policy [0-9]", entry["what"])]
    if bundle.opening["policy"] == ZEROS or (not parts and bundle.manifest["closer"] != EPHEMERAL):
        return
    text = ""
    for number, part in enumerate(parts, 1):
        prefix = f"policy {number}/{len(parts)} "
        require(part.startswith(prefix), "the parts of the policy are misnumbered")
        text += part.removeprefix(prefix)
    try:
        encoded = base64.b64decode(text)
    except ValueError as error:
        raise NotValidError("the policy is not base64") from error
    require(base64.b64encode(encoded).decode() == text, "the policy is not standard base64")
    policy = bundle.signed("policy", decode(encoded, SIGNED, "the policy"), POLICY, bundle.opening["identity"])
    require(bundle.digest("policy", policy) == bundle.opening["policy"], "the opening names another policy")


def check_listing(bundle: Bundle) -> None:
    """Check 4."""
    manifest = bundle.manifest
    require(manifest["listing"] == bundle.digest("listing", bundle.listing), "the manifest names another listing")
    require(manifest["chunk_count"] == len(bundle.chunks), "the manifest has another number of chunks")
    require(manifest["root"] == merkle_root(list(map(leaf, bundle.chunks))), "the manifest has another root")
    in_order = []
    for stream in bundle.opening["streams"]:
        chunks, name = bundle.stream(stream), STREAMS[stream]
        require(chunks, f"no {name} chunk is listed")
        for index, chunk in enumerate(chunks):
            require(chunk["index"] == index, f"the {name} chunks are misnumbered")
            require(bool(chunk["flags"] & LAST) == (chunk is chunks[-1]), f"the end of the {name} is marked wrongly")
        gaps = [chunk["gaps"] for chunk in chunks]
        noted = sum(gap["stream"] == stream for gap in manifest["gaps"])
        require(gaps == sorted(gaps) and gaps[-1] == noted, f"the {name} chunks and the manifest count different gaps")
        in_order += chunks
    require(in_order == bundle.chunks, "the listing is out of order, or has a stream that the opening lacks")


def check_heads(bundle: Bundle) -> None:
    """Check 5."""
    require(bundle.manifest["heads"] == len(bundle.heads), "the manifest has another number of heads")
    by_leaf = {leaf(chunk): chunk for chunk in bundle.chunks}
    named = [0 for _ in STREAMS]
    previous, earliest = bundle.digest("opening", bundle.opening), bundle.opening["started"]
    for number, head in enumerate(bundle.heads):
        require(head["session"] == bundle.opening["session"], f"head {number} is of another session")
        require((head["number"], head["previous"]) == (number, previous), f"head {number} breaks the chain of heads")
        require(head["at"] >= earliest, f"head {number} is dated before its predecessor")
        for head_leaf in head["leaves"]:
            require(head_leaf in by_leaf, f"head {number} names a chunk that is not listed")
            chunk = by_leaf[head_leaf]
            require(chunk["index"] == named[chunk["stream"]], f"head {number} names a chunk out of order")
            named[chunk["stream"]] += 1
        previous, earliest = bundle.digest("head", head), head["at"]
    require(bundle.manifest["last_head"] == previous, "the manifest names another last head")
    require(bundle.manifest["closer"] != EPHEMERAL or sum(named) == len(bundle.chunks), "the heads omit a chunk")
    sizes = {file_name(chunk): chunk["plain"] for chunk in bundle.chunks}
    for name, tails in bundle.tails.items():
        require(all(tail["size"] <= sizes.get(name, 0) for tail in tails), f"a head covers more than {name} holds")


def check_proofs(bundle: Bundle) -> None:
    """Check 6."""
    levels = merkle_levels(list(map(leaf, bundle.chunks)))
    proofs = []
    for position in range(len(bundle.chunks)):
        siblings = [(level, (position >> height) ^ 1) for height, level in enumerate(levels)]
        proofs.append([level[sibling] for level, sibling in siblings if sibling < len(level)])
    require(bundle.read("proofs.cbor") == encode(proofs), "proofs.cbor does not hold the proofs of the listed chunks")
    records = {"manifest": bundle.manifest, "opening": bundle.opening}
    text = json.dumps(records, indent=1, sort_keys=True, ensure_ascii=False, default=bytes.hex) + "\n"
    require(bundle.read("manifest.json") == text.encode(), "manifest.json differs from the signed records")


def check_chunk(bundle: Bundle, chunk: Record) -> None:
    """Check 7, and for an excerpt its check 2."""
    name = file_name(chunk)
    require(132 <= bundle.files[name][1] <= 132 + PLAINTEXT_BYTES, f"{name} has an impossible size")
    sealed = bundle.read(name)
    magic, version, stream, flags, zero, gaps, index, plain, network, session = CHUNK_HEADER.unpack_from(sealed)
    require(magic == b"LUCD" and version in (1, 2) and flags <= 3 and zero == 0, f"{name} is not a sealed chunk")
    require((network, session) == (bundle.opening["network"], bundle.opening["session"]), f"{name} is foreign")
    require((stream, index) == (chunk["stream"], chunk["index"]), f"{name} is another chunk")
    ciphertext = len(sealed) - 132
    require(ciphertext == plain if flags & RAW else ciphertext < plain <= PLAINTEXT_BYTES, f"{name} misstates its size")
    if bundle.is_excerpt:
        require((version, flags & LAST, gaps) == (2, 0, len(bundle.present)), f"{name} is not of this set of chunks")
        return
    require((hashed(sealed), len(sealed)) == (chunk["file"], chunk["size"]), f"{name} was modified")
    require((flags, gaps, plain) == (chunk["flags"], chunk["gaps"], chunk["plain"]), f"{name} differs from the listing")
    segments = ZEROS
    if version == 1:
        segments = merkle_root([hashed(sealed[at : at + 16384]) for at in range(0, len(sealed), 16384)])
    require(chunk["segments"] == segments, f"{name} has another segment root")


def check_deletion(bundle: Bundle) -> None:
    """Check 8, the deletion."""
    identity = bundle.opening["identity"]
    deletion = bundle.signed("deletion", bundle.load("deletion.cbor", SIGNED), DELETION, identity)
    expected = (identity, bundle.opening["session"], bundle.digest("manifest", bundle.manifest))
    require((deletion["by"], deletion["session"], deletion["manifest"]) == expected, "the deletion is foreign")


def check_handover(bundle: Bundle) -> list[Record]:
    """Check 8, the handover: return the recipients that have a passphrase."""
    if bundle.is_excerpt:
        handover = bundle.load("handover.cbor", HANDOVER)
    elif FORWARDED in bundle.files:
        bundle.forwarded_by = decode(bundle.body(FORWARDED), FORWARDED_HANDOVER, FORWARDED)["by"]
        signed = bundle.load(FORWARDED, SIGNED)
        handover = bundle.signed("forwarding", signed, FORWARDED_HANDOVER, bundle.forwarded_by)["handover"]
    else:
        handover = bundle.signed("handover", bundle.load("handover.cbor", SIGNED), HANDOVER, bundle.opening["identity"])
    require(handover["session"] == bundle.opening["session"], "the handover is of another session")
    require(handover["recipients"], "the handover has no recipient")
    return [recipient for recipient in handover["recipients"] if not recipient["key"]]


# Sealed chunk and handover

CHUNK_HEADER = struct.Struct(">4sBBBBIQQ32s32s")


def unlock(session: bytes, recipients: list[Record], passphrase: str) -> bytes:
    """Return the secret that a handover holds for a passphrase."""
    visible = re.sub(r"[\u00ad\u200b\u200e\u200f\u202a-\u202e\u2060\u2066-\u2069\ufeff]", "", passphrase)
    spaced = "".join(" " if unicodedata.category(character) == "Zs" else character for character in visible)
    password = unicodedata.normalize("NFC", spaced).strip().encode(errors="surrogateescape")
    for recipient in recipients:
        passes, memory, salt, sealed = (recipient[name] for name in ("passes", "memory", "salt", "sealed"))
        associated = encode(["lucid/handover/v1", session, passes, memory, salt])
        try:
            key = argon2id.kdf(32, password, salt, opslimit=passes, memlimit=memory)
            return xchacha_decrypt(sealed[24:], associated, sealed[:24], key)
        except CryptoError:
            continue
    raise NotCheckedError("the passphrase does not open this file: check it, or ask the sender for it")


def decrypt(bundle: Bundle, chunk: Record, secret: bytes) -> tuple[bytes, bytes]:
    """Return the plaintext of a chunk's file, and the commitment key that the secret gives."""
    name = file_name(chunk)
    sealed = bundle.read(name)
    _, version, stream, flags, _, gaps, index, plain, network, session = CHUNK_HEADER.unpack_from(sealed)
    # HKDF: one HMAC is Extract, and one more is Expand for 64 bytes.
    prk = hmac.digest(session, secret, "blake2b")
    keys = hmac.digest(prk, b"lucid/chunk/v1" + struct.pack(">BQ", stream, index) + b"\1", "blake2b")
    associated = b"lucid/chunk/v%d" % version + network + session
    associated += struct.pack(">BQBIQ", stream, index, flags, gaps, plain)
    try:
        content = xchacha_decrypt(sealed[116:], associated, sealed[92:116], keys[:32])
        if not flags & RAW:
            frame = zstandard.get_frame_parameters(content)
            require(frame.content_size == plain and not frame.has_checksum, f"{name} is not compressed as specified")
            content = zstandard.ZstdDecompressor().decompress(content, allow_extra_data=False)
    except (CryptoError, zstandard.ZstdError) as error:
        raise NotValidError(f"{name} cannot be decrypted with the secret in the handover") from error
    return content, keys[32:]


def decrypt_stream(bundle: Bundle, stream: int, secret: bytes, output: IO[bytes]) -> None:
    """Write a whole stream, and check it against the commitments and tails."""
    for chunk in bundle.stream(stream):
        name = file_name(chunk)
        plaintext, key = decrypt(bundle, chunk, secret)
        require(hashed(key) == chunk["commitment"], f"{name} has another commitment key")
        for tail in bundle.tails.get(name, []):
            require(hashed(plaintext[: tail["size"]], key) == tail["digest"], f"{name} differs from what a head signed")
        output.write(plaintext)


# Excerpt. The blake3 package does not expose the inner nodes of its tree, so they are computed here, as in sections
# 2.2 to 2.6 of the BLAKE3 specification.

IV = (0x6A09E667, 0xBB67AE85, 0x3C6EF372, 0xA54FF53A)
PERMUTATION = (2, 6, 3, 10, 7, 0, 4, 13, 1, 11, 12, 5, 9, 14, 15, 8)
COLUMNS = ((0, 4, 8, 12), (1, 5, 9, 13), (2, 6, 10, 14), (3, 7, 11, 15))
DIAGONALS = ((0, 5, 10, 15), (1, 6, 11, 12), (2, 7, 8, 13), (3, 4, 9, 14))
CHUNK_START, CHUNK_END, PARENT, ROOT, KEYED_HASH = 1, 2, 4, 8, 16
WORD = 0xFFFFFFFF


def compress(chaining: bytes, message: bytes, counter: int, flags: int) -> bytes:
    """Apply BLAKE3's compression function in keyed mode to at most 64 bytes."""
    state = [*struct.unpack("<8I", chaining), *IV, counter, 0, len(message), flags | KEYED_HASH]
    words = list(struct.unpack("<16I", message.ljust(64, b"\0")))
    for _ in range(7):
        for step, (a, b, c, d) in enumerate(COLUMNS + DIAGONALS):
            for word, first_turn, second_turn in ((words[2 * step], 16, 12), (words[2 * step + 1], 8, 7)):
                state[a] = (state[a] + state[b] + word) & WORD
                mixed = state[d] ^ state[a]
                state[d] = (mixed >> first_turn | mixed << 32 - first_turn) & WORD
                state[c] = (state[c] + state[d]) & WORD
                mixed = state[b] ^ state[c]
                state[b] = (mixed >> second_turn | mixed << 32 - second_turn) & WORD
        words = [words[source] for source in PERMUTATION]
    return struct.pack("<8I", *(state[at] ^ state[at + 8] for at in range(8)))


def tree_root(key: bytes, count: int, blocks: dict[int, bytes], siblings: bytes) -> bytes:
    """Return the keyed hash of `count` blocks, from the disclosed ones and the siblings that stand for the others."""
    unused = [siblings[at : at + 32] for at in range(0, len(siblings), 32)]

    def subtree(first: int, stop: int, root_flag: int) -> bytes:
        if not any(number in blocks for number in range(first, stop)):
            require(unused and len(unused[0]) == 32, "a disclosure has too few siblings")
            return unused.pop(0)
        if stop - first > 1:
            middle = first + 2 ** ((stop - first - 1).bit_length() - 1)
            return compress(key, subtree(first, middle, 0) + subtree(middle, stop, 0), 0, PARENT | root_flag)
        block, chaining = blocks[first], key
        for at in range(0, len(block), 64):
            flags = (CHUNK_START if at == 0 else 0) | (CHUNK_END | root_flag if at + 64 >= len(block) else 0)
            chaining = compress(chaining, block[at : at + 64], first, flags)
        return chaining

    root = subtree(0, count, ROOT)
    require(not unused, "a disclosure has too many siblings")
    return root


def disclose(bundle: Bundle, chunk: Record, secret: bytes) -> Iterator[tuple[int, bytes, bytes]]:
    """Checks 3 and 4 of an excerpt: yield each proven range's offset in the chunk, its bytes and the commitment key."""
    name = file_name(chunk)
    disclosure = decode(decrypt(bundle, chunk, secret)[0], DISCLOSURE, f"the disclosure in {name}")
    key, content = disclosure["key"], disclosure["blocks"]
    require(hashed(key) == chunk["commitment"], f"{name} has another commitment key")
    require(name in bundle.tails, f"no head covers {name}")
    tail = max(bundle.tails[name], key=lambda tail: tail["size"])
    ranges = [(byte_range["start"], byte_range["stop"]) for byte_range in disclosure["ranges"]]
    edges = [edge for byte_range in ranges for edge in byte_range]
    require(edges and all(left < right for left, right in pairwise(edges)), f"the ranges of {name} are out of order")
    require(edges[-1] <= tail["size"] <= PLAINTEXT_BYTES, f"no head covers all that {name} discloses")
    numbers = sorted({number for start, stop in ranges for number in range(start // 1024, (stop + 1023) // 1024)})
    size = sum(min(1024, tail["size"] - 1024 * number) for number in numbers)
    require(len(content) == size, f"the blocks of {name} do not match its ranges")
    blocks = {number: content[1024 * rank : 1024 * (rank + 1)] for rank, number in enumerate(numbers)}
    root = tree_root(key, (tail["size"] + 1023) // 1024, blocks, disclosure["siblings"])
    require(root == tail["digest"], f"{name} differs from what a head signed")
    for start, stop in ranges:
        position = 1024 * numbers.index(start // 1024) + start % 1024
        yield start, content[position : position + stop - start], key


# Cut points and runs

MOOF_MIDDLE = bytes.fromhex("00000010 74666864 00020000 00000001 00000014 74666474 01000000")


@dataclass(frozen=True)
class Run:
    """Ranges that touch in a stream. `position` and `end_position` are where the decrypted file has them."""

    offset: int
    end_offset: int
    position: int
    end_position: int
    start_mark: int | None
    end_mark: int | None


def mark_time(stream: int, kind: bytes, content: bytes, boundary: int, key: bytes) -> int | None:
    """Return the time of the START mark with which a range begins, or the END mark with which it ends, if any."""
    is_start = kind == b"lucid-cs"
    if stream == AUDIT:
        spaces = content[:256] if is_start else content[-256:]
        if not re.fullmatch(b"[ \t]{256}", spaces):
            return None
        mark = int(spaces.replace(b" ", b"0").replace(b"\t", b"1"), 2).to_bytes(32)
    else:
        mark = content[8:40] if is_start else content[-32:]
    tag = hashed(b"lucid/cut-point/v1" + mark[:16] + struct.pack(">Q", boundary), key)[:16]
    return int.from_bytes(mark[8:16]) if mark[:8] == kind and mark[16:] == tag else None


def decrypt_runs(bundle: Bundle, stream: int, secret: bytes, output: IO[bytes]) -> list[Run]:
    """Write what an excerpt discloses of a stream, with each START box replaced by the header in it."""
    runs: list[Run] = []
    chunk_offset = 0
    for chunk in bundle.stream(stream):
        for start, content, key in disclose(bundle, chunk, secret) if file_name(chunk) in bundle.files else ():
            offset, position, skipped = chunk_offset + start, output.tell(), 0
            end_offset = offset + len(content)
            end_mark = mark_time(stream, b"lucid-ce", content, start + len(content), key)
            if runs and runs[-1].end_offset == offset:
                continued = runs.pop()
                offset, position, start_mark = continued.offset, continued.position, continued.start_mark
            else:
                start_mark = mark_time(stream, b"lucid-cs", content, start, key)
                if start_mark is not None and stream != AUDIT:
                    is_whole = content[4:8] == b"free" and 40 <= int.from_bytes(content[:4]) <= len(content)
                    require(is_whole, "a run starts with part of a START box")
                    skipped = 40
            output.write(content[skipped:])
            runs.append(Run(offset, end_offset, position, output.tell(), start_mark, end_mark))
        chunk_offset += chunk["plain"]
    return runs


def read_box(file: IO[bytes], position: int, end: int) -> bytes:
    """Return an MP4 box, or nothing if it does not end by `end`."""
    if position + 8 > end:
        return b""
    size = int.from_bytes(read_at(file, position, 4))
    require(8 <= size <= 2**26, "the video or sound has a box of an impossible size")
    return read_at(file, position, size) if position + size <= end else b""


def elements(file: IO[bytes], stream: int, position: int, end: int) -> Iterator[tuple[bytes, bytes, bytes]]:
    """Yield the type and the one or two boxes of each whole header, fragment or padding in part of a stream."""
    while first := read_box(file, position, end):
        kind, second = first[4:8], b""
        if kind != b"free":
            second = read_box(file, position + len(first), end)
            if not second:
                return
            require(kind + second[4:8] in (b"ftypmoov", b"moofmdat"), f"the {STREAMS[stream]} has a misplaced box")
        if kind == b"ftyp":
            require(b"lucd" in [first[at : at + 4] for at in range(16, len(first), 4)], "a header is not Lucid's")
        if kind == b"moof":
            size = 100 if stream == VIDEO else 88 + 4 * int.from_bytes(first[80:84])
            is_regular = len(first) == size and first[32:60] == MOOF_MIDDLE and decode_time(first) < 2**48
            require(is_regular, "a fragment is not Lucid's")
        yield kind, first, second
        position += len(first) + len(second)


def decode_time(moof: bytes) -> int:
    """Return the time from the opening to a fragment: milliseconds for video, and 48ths of one for sound."""
    return int.from_bytes(moof[60:68])


def is_keyframe(moof: bytes) -> bool:
    """Return whether a video fragment is a keyframe."""
    return moof[96:100] == b"\2\0\0\0"


def fragment_times(file: IO[bytes], stream: int, run: Run, has_header: bool) -> tuple[bool, tuple[int, int] | None]:
    """Check a run of video or sound. Return whether a header is in force, and its fragments' times, if it has any."""
    times, position = None, run.position
    for kind, first, second in elements(file, stream, run.position, run.end_position):
        position += len(first) + len(second)
        if kind == b"free":
            require(run.offset == 0 or run.start_mark is not None, "a run without a START mark has padding")
        elif kind == b"ftyp":
            has_header = True
        else:
            require(has_header, "a fragment has no header")
            start = end = decode_time(first)
            if stream == SOUND:
                start, end = start // 48, (start + 1024 * int.from_bytes(first[80:84])) // 48
            require(stream == SOUND or times or is_keyframe(first), "a run does not start with a keyframe")
            times = (times[0] if times else start, end)
    require(position == run.end_position, "a run ends inside a header or a fragment")
    return has_header, times


def time_zero(bundle: Bundle) -> int:
    """Return the time of position 0:00."""
    firsts = [chunk["first"] for chunk in bundle.chunks if chunk["stream"] != AUDIT and chunk["plain"]]
    return int(min(firsts, default=bundle.opening["started"]))


def check_runs(bundle: Bundle, stream: int, runs: list[Run], file: IO[bytes]) -> list[tuple[int, int]]:
    """Check 5 of an excerpt: return the spans that a stream's runs cover, in milliseconds from 0:00."""
    zero, length = time_zero(bundle), sum(chunk["plain"] for chunk in bundle.stream(stream))
    spans: list[tuple[int, int]] = []
    has_header = False
    for run in runs:
        start, end = run.start_mark, run.end_mark
        if stream != AUDIT:
            has_header, times = fragment_times(file, stream, run, has_header)
            if times is None:
                continue
            start = bundle.opening["started"] + times[0]
            end = bundle.opening["started"] + times[1] if end is None else end
        if run.offset == 0:
            start = zero
        if run.end_offset == length and bundle.manifest["closer"] == EPHEMERAL:
            end = bundle.manifest["ended"]
        if start is None or end is None:
            raise NotValidError("a run of the audit trail does not lie between cut points")
        start = max(start - zero, 0)
        require(not spans or spans[-1][0] <= start, f"the spans of the {STREAMS[stream]} are out of order")
        spans.append((start, max(end - zero, start)))
    require(spans or stream != VIDEO, "the excerpt has no video frame")
    return spans


# Exhibit: the video is built again from the decrypted streams, and compared byte for byte.

MATRIX = struct.pack(">9I", 0x10000, 0, 0, 0, 0x10000, 0, 0, 0, 0x40000000)
IGNORED = r"/$|^__MACOSX/|(^|/)(\._[^/]*|\.DS_Store|Thumbs\.db|desktop\.ini)$"
PARTS_MAX = 20
SILENCE = bytes.fromhex("21 00 49 90 02 19 00 23 80")


@dataclass(frozen=True)
class Sample:
    """A frame of video or sound, with its time in 48ths of a millisecond."""

    ticks: int
    stream: int
    content: bytes
    description: bytes
    is_key: bool = False


@dataclass
class Track:
    """The tables of a track, which take about 3 MB for each hour."""

    first: Sample
    last: Sample
    sizes: bytearray = field(default_factory=bytearray)
    offsets: bytearray = field(default_factory=bytearray)
    durations: bytearray = field(default_factory=bytearray)
    keys: bytearray = field(default_factory=bytearray)


def box(name: str, *parts: int | bytes | bytearray) -> bytes:
    """Return an MP4 box. A number is written as u32."""
    content = b"".join(part.to_bytes(4) if isinstance(part, int) else part for part in parts)
    return (8 + len(content)).to_bytes(4) + name.encode() + content


def fragments(file: IO[bytes], stream: int) -> Iterator[tuple[bytes, bytes, bytes]]:
    """Yield the description, the `moof` and the content of the `mdat` of each fragment."""
    description = b""
    for kind, first, second in elements(file, stream, 0, file.seek(0, os.SEEK_END)):
        if kind == b"ftyp":
            description = second
            for name in (b"trak", b"mdia", b"minf", b"stbl", b"stsd"):
                rest = description[8:]
                while rest[4:8] != name:
                    require(int.from_bytes(rest[:4]) >= 8, "a header has no description")
                    rest = rest[int.from_bytes(rest[:4]) :]
                description = rest[: int.from_bytes(rest[:4])]
        elif kind == b"moof":
            require(description, "a fragment has no header")
            yield description, first, second[8:]


def parameter_sets(description: bytes) -> bytes:
    """Return the sequence and picture parameter sets of a video description, each after its length."""
    require(description[114] & 3 == 3, "the video does not have lengths of four bytes")
    sets, position = b"", 115
    for mask in (0x1F, 0xFF):
        count, position = description[position] & mask, position + 1
        for _ in range(count):
            size = int.from_bytes(description[position : position + 2])
            sets += size.to_bytes(4) + description[position + 2 : position + 2 + size]
            position += 2 + size
    return sets


def video_samples(file: IO[bytes], zero: int) -> Iterator[Sample]:
    """Yield the video's samples, timed from `zero`."""
    previous = -1
    for number, (description, moof, content) in enumerate(fragments(file, VIDEO)):
        previous = max(decode_time(moof), previous + 1)
        ticks = 48 * (previous - zero) if number else 0
        prefix = parameter_sets(description) if is_keyframe(moof) else b""
        yield Sample(ticks, VIDEO, prefix + content, description, is_keyframe(moof))


def sound_samples(file: IO[bytes], zero: int) -> Iterator[Sample]:
    """Yield the sound's samples, timed from `zero`, with silence in the gaps."""
    ticks = 0
    for description, moof, content in fragments(file, SOUND):
        sizes, position = [size for (size,) in struct.iter_unpack(">I", moof[88:])], 0
        require(sum(sizes) == len(content), "the frames of a sound fragment do not fill it")
        for number, size in enumerate(sizes):
            delay = decode_time(moof) + 1024 * number - 48 * zero - ticks
            for _ in range(delay // 1024 if delay > 2400 else 0):
                yield Sample(ticks, SOUND, SILENCE, description)
                ticks += 1024
            if delay >= -2400:
                yield Sample(ticks, SOUND, content[position : position + size], description)
                ticks += 1024
            position += size


def track_box(track: Track) -> tuple[bytes, int]:
    """Return a track's `trak`, and its end in milliseconds."""
    count, description = len(track.sizes) // 4, track.first.description
    if track.first.stream == VIDEO:
        end = (track.last.ticks - track.first.ticks) // 48 + 500
        number, volume, scale, handler, length = 1, 0, 1000, b"vide", end
        dimensions = description[48:50] + bytes(2) + description[50:52] + bytes(2)
        header, times = box("vmhd", 1, 0, 0), box("stts", 0, count, track.durations, 1, 500)
        keys = box("stss", 0, len(track.keys) // 4, track.keys)
    else:
        end = 1024 * count // 48
        number, volume, scale, handler, length = 2, 0x01000000, 48000, b"soun", 1024 * count
        dimensions, header, times, keys = bytes(8), box("smhd", 0, 0), box("stts", 0, 1, count, 1024), b""
    sizes, offsets = box("stsz", 0, 0, count, track.sizes), box("co64", 0, count, track.offsets)
    tables = box("stbl", description, times, box("stsc", 0, 1, 1, 1, 1), sizes, offsets, keys)
    media = box(
        "mdia",
        box("mdhd", 0x01000000, bytes(16), scale, length.to_bytes(8), 0x55C40000),
        box("hdlr", 0, 0, handler, bytes(13)),
        box("minf", header, box("dinf", box("dref", 0, 1, box("url ", 1))), tables),
    )
    head = box("tkhd", 0x01000003, bytes(16), number, 0, end.to_bytes(8), bytes(12), volume, MATRIX, dimensions)
    return box("trak", head, media), end


def exhibit_samples(streams: list[IO[bytes]]) -> Iterator[Sample]:
    """Return the samples of `video.mp4`, in order."""
    starts = [decode_time(moof) for _, moof, _ in islice(fragments(streams[VIDEO], VIDEO), 1)]
    require(starts, "the proof has no video frame")
    starts += [decode_time(moof) // 48 for _, moof, _ in islice(fragments(streams[SOUND], SOUND), 1)]
    zero = min(starts)
    both = video_samples(streams[VIDEO], zero), sound_samples(streams[SOUND], zero)
    return heapq.merge(*both, key=lambda sample: (sample.ticks, sample.stream))


def stretches(samples: Iterator[Sample]) -> Iterator[Iterator[Sample]]:
    """Split samples before each keyframe whose picture has another size."""
    size = b""

    def size_in_force(sample: Sample) -> bytes:
        nonlocal size
        if sample.is_key or not size:
            size = sample.description[48:52]
        return size

    return (stretch for _, stretch in groupby(samples, size_in_force))


def compare_video(video: IO[bytes], name: str, samples: Iterator[Sample]) -> None:
    """Check that a file is the MP4 of these samples."""
    fault = f"{name} is not the video of the proof"
    tracks: dict[int, Track] = {}
    start = video.read(48)
    position = len(start)
    for sample in samples:
        require(video.read(len(sample.content)) == sample.content, fault)
        track = tracks.setdefault(sample.stream, Track(sample, sample))
        if sample.stream == VIDEO and track.sizes:
            track.durations += struct.pack(">II", 1, (sample.ticks - track.last.ticks) // 48)
        track.last = sample
        track.sizes += len(sample.content).to_bytes(4)
        track.offsets += position.to_bytes(8)
        if sample.is_key:
            track.keys += (len(track.sizes) // 4).to_bytes(4)
        position += len(sample.content)
    ftyp = box("ftyp", b"isom", 512, b"isomiso2avc1mp41")
    require(start == ftyp + struct.pack(">I4sQ", 1, b"mdat", position - len(ftyp)), fault)
    traks, ends = zip(*(track_box(tracks[stream]) for stream in sorted(tracks)), strict=True)
    require(max(ends) < 2**32, "the recording is too long for an exhibit")
    head = box(
        "mvhd", 0x1000000, bytes(16), 1000, max(ends).to_bytes(8), 0x10000, 0x1000000, 0, 0, MATRIX, bytes(24), 3
    )
    moov = box("moov", head, *traks)
    require(video.read(len(moov) + 1) == moov, fault)


def timestamp_files(bundle: Bundle) -> dict[str, bytes]:
    """Return the files in which an exhibit has each timestamp and the record that it covers."""
    records = {name: bundle.read(f"{name}.cbor") for name in ("opening", "manifest")}
    records |= {f"head-{number}": encode(head) for number, head in enumerate(bundle.load("heads.cbor", _array(SIGNED)))}
    tokens = bundle.load("timestamps.cbor", TIMESTAMPS)["tokens"] if "timestamps.cbor" in bundle.files else []
    files = {}
    for number, token in enumerate(tokens, 1):
        name = ("opening", f"head-{token['number']}", "manifest")[token["kind"]]
        require(name in records, "a timestamp covers a head that does not exist")
        files[f"timestamps/{number}-{name}.tsr"] = token["response"]
        files[f"timestamps/{number}-{name}.cbor"] = records[name]
    return files


def is_enclosure(path: str) -> bool:
    """Return whether a file is a document, such as a cover letter, that cannot pass for one of an exhibit's."""
    name = path.rpartition("/")[2].lower()
    is_document = name.isprintable() and re.fullmatch(r".*\.(pdf|docx?|odt|rtf|eml|msg|zip)|[ -~]*\.txt", name)
    is_like_own = re.search("video|trail|proof|facts|sha256sums|lucid-exhibit", name)
    return name == "facts.pdf" or bool(is_document and not is_like_own)


def exhibit_version(exhibit: dict[str, Opener]) -> int:
    """Return the version that an exhibit states, or 1 if the comparison will refuse its `lucid-exhibit` anyway."""
    if "lucid-exhibit" not in exhibit:
        return 1
    with exhibit["lucid-exhibit"]() as member:
        stated = member.read(16)
    version = int(stated) if re.fullmatch(rb"[1-9][0-9]*\n", stated) else 1
    if version > 3:
        raise NotCheckedError(f"it is an exhibit of version {version}: use a newer checker")
    return version


def compare_videos(exhibit: dict[str, Opener], parts: list[str], streams: list[IO[bytes]]) -> None:
    """Check `video.mp4` and the files that have one stretch of it each."""
    with exhibit["video.mp4"]() as video:
        compare_video(video, "video.mp4", exhibit_samples(streams))
    for name, stretch in zip(parts, stretches(exhibit_samples(streams)), strict=False):
        with exhibit[name]() as video:
            compare_video(video, name, stretch)


def compare_exhibit(exhibit: dict[str, Opener], bundle: Bundle, streams: list[IO[bytes]]) -> str:
    """Check every file of an exhibit against its proof, except for the two of prose. Return the video's SHA-256."""
    version = exhibit_version(exhibit)
    count = sum(1 for _ in islice(stretches(exhibit_samples(streams)), PARTS_MAX)) if version > 1 else 1
    parts = [f"parts/video-{number:02}.mp4" for number in range(1, count + 1) if count > 1]
    expected = {"lucid-exhibit": b"%d\n" % version, **timestamp_files(bundle)}
    names = sorted([*expected, *parts, "proof.tar", "video.mp4", "trail.jsonl", "trail.txt", "facts.html"])
    odd = sorted({name for name in exhibit if not is_enclosure(name)} ^ {*names, "SHA256SUMS"})
    require(not odd, f"files were added to the exhibit or removed from it: {odd}")
    compare_videos(exhibit, parts, streams)
    with exhibit["trail.jsonl"]() as trail:
        streams[AUDIT].seek(0)
        for line in streams[AUDIT]:
            event = line.removesuffix(b"\n").strip(b" \t") + (b"\n" if line.endswith(b"\n") else b"")
            require(trail.read(len(event)) == event, "trail.jsonl is not the trail of the proof")
        require(not trail.read(1), "trail.jsonl has more events than the proof")
    sums = {}
    for name in names:
        with exhibit[name]() as member:
            digest = hashlib.sha256()
            while piece := member.read(2**20):
                digest.update(piece)
        sums[name] = digest.hexdigest()
    expected["SHA256SUMS"] = "".join(f"{sums[name]}  {name}\n" for name in names).encode()
    for name, content in expected.items():
        with exhibit[name]() as member:
            require(member.read(len(content) + 1) == content, f"{name} does not match the rest of the exhibit")
    return sums["video.mp4"]


# Packaging, the order of the checks, and the report


@dataclass(frozen=True)
class Result:
    """What an intact file proves. `spans` has those of each stream of an excerpt."""

    bundle: Bundle
    packaging: str
    is_decrypted: bool
    spans: list[list[tuple[int, int]]]
    video_sha256: str = ""
    enclosures: tuple[str, ...] = ()
    loss: str = ""


def unpack_page(page: bytes) -> bytes:
    """Return the bundle in a proof page."""
    carried = re.findall(rb'<template id="carried">([^<]*)</template>', page)
    if len(carried) == 1:
        try:
            return base64.b64decode(b"".join(carried[0].split()), validate=True)
        except ValueError:
            pass
    raise NotCheckedError("this page does not hold exactly one readable proof: ask for the original file")


def exhibit_files(members: list[tuple[str, Opener]]) -> dict[str, Opener]:
    """Return the files of an exhibit by their paths, without a directory that holds them all."""
    members = [(name, opener) for name, opener in members if not re.search(IGNORED, name)]
    common = os.path.commonprefix([name for name, _ in members if not is_enclosure(name)])  # noqa: RUF071
    files = {name.removeprefix(common[: common.rfind("/") + 1]): opener for name, opener in members}
    has_signs = "facts.html" in files or {"trail.txt", "trail.jsonl"} <= files.keys()
    if "lucid-exhibit" not in files and not ("proof.tar" in files and has_signs):
        raise NotCheckedError("this is not an exhibit: unpack it if it is packed, and name the exhibit or proof in it")
    exhibit_version(files)  # a newer version may break the rules below, and is then "not checked"
    require(len(files) == len(members), "a file is in the exhibit twice")
    require("proof.tar" in files, "the exhibit has no proof")
    return files


def open_file(path: Path) -> IO[bytes]:
    """Open a file of an unpacked exhibit."""
    return path.open("rb")


def unpack(source: IO[bytes] | Path, stack: ExitStack) -> tuple[IO[bytes], str, dict[str, Opener]]:
    """Return the bundle in a file or directory, the kind of its packaging, and the files if it is an exhibit."""
    if isinstance(source, Path):
        paths = [path for path in source.rglob("*") if path.is_symlink() or not path.is_dir()]
        exhibit = exhibit_files([(path.relative_to(source).as_posix(), partial(open_file, path)) for path in paths])
    else:
        start = source.read(4096)
        if b"\0" not in start and b"<!doctype html" in start.lower():
            return io.BytesIO(unpack_page(start + source.read())), "page", {}
        if not start.startswith(b"PK\3\4"):
            return source, "", {}
        archive = stack.enter_context(zipfile.ZipFile(source))
        exhibit = exhibit_files([(name.replace("\\", "/"), partial(archive.open, name)) for name in archive.namelist()])
    proof = stack.enter_context(tempfile.TemporaryFile())  # noqa: SIM115
    with exhibit["proof.tar"]() as member:
        shutil.copyfileobj(member, proof)
    return proof, "exhibit", exhibit


def check_records(bundle: Bundle) -> list[Record]:
    """Make checks 1 to 8 without the incidents. They need no secret. Return the recipients that have a passphrase."""
    check_layout(bundle)
    check_opening(bundle.opening)
    check_manifest(bundle)
    check_policy(bundle)
    check_listing(bundle)
    check_heads(bundle)
    check_proofs(bundle)
    for chunk in bundle.present:
        check_chunk(bundle, chunk)
    if "deletion.cbor" in bundle.files:
        check_deletion(bundle)
    return check_handover(bundle) if {"handover.cbor", FORWARDED} & bundle.files.keys() else []


def check_file(file: IO[bytes] | Path, ask_passphrase: Callable[[], str], streams: list[IO[bytes]]) -> Result:
    """Check a file or an exhibit's directory. With a passphrase, decrypt its streams into three empty files."""
    with ExitStack() as stack:
        proof, packaging, exhibit = unpack(file, stack)
        bundle = Bundle(proof)
        recipients = check_records(bundle)
        loss = check_incidents(bundle, accepts_loss=exhibit_version(exhibit) > 1 and not bundle.is_excerpt)
        passphrase = ask_passphrase() if recipients and bundle.present else ""
        if not passphrase:
            if bundle.is_excerpt or exhibit:
                raise NotCheckedError(LOCKED if recipients else NO_RECIPIENT)
            return Result(bundle, packaging, is_decrypted=False, spans=[])
        secret = unlock(bundle.opening["session"], recipients, passphrase)
        spans = []
        for stream, output in enumerate(streams):
            if bundle.is_excerpt:
                spans.append(check_runs(bundle, stream, decrypt_runs(bundle, stream, secret, output), output))
            else:
                decrypt_stream(bundle, stream, secret, output)
        video_sha256 = compare_exhibit(exhibit, bundle, streams) if exhibit else ""
        enclosed = tuple(sorted(filter(is_enclosure, exhibit)))
        return Result(
            bundle, packaging, is_decrypted=True, spans=spans, video_sha256=video_sha256, enclosures=enclosed, loss=loss
        )


def contradicted_end(bundle: Bundle) -> int | None:
    """Return the time of the opening or the last head, if the manifest claims to have ended before it."""
    is_compared = bundle.heads and bundle.manifest["closer"] == EPHEMERAL
    latest: int = bundle.heads[-1]["at"] if is_compared else bundle.opening["started"]
    return latest if bundle.manifest["ended"] < latest else None


def count_gaps(gaps: list[Record]) -> int:
    """Count the interruptions. One that leaves a gap in several streams counts once, and a wait for a guest never."""
    count = 0
    latest: dict[str, tuple[set[int], int]] = {}
    for gap in sorted((gap for gap in gaps if gap["reason"] not in WAITS), key=lambda gap: gap["first"]):
        cause = gap["reason"].partition("; ")[0]
        streams, last = latest.get(cause, (set(), -1))
        if gap["first"] > last or gap["stream"] in streams:
            count, streams, last = count + 1, set(), -1
        latest[cause] = streams | {gap["stream"]}, max(last, gap["last"])
    return count


def date(milliseconds: int) -> str:
    """Format a time."""
    if milliseconds >= 10**13:
        return f"{milliseconds} ms after 1970"
    return time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime(milliseconds // 1000)) + f".{milliseconds % 1000:03} UTC"


def clock(milliseconds: int) -> str:
    """Format a position in a recording."""
    return f"{milliseconds // 60_000}:{milliseconds % 60_000 / 1000:06.3f}"


def describe_records(bundle: Bundle) -> Iterator[str]:
    """Yield the verdict on an intact file, and what its signed records state."""
    opening, manifest = bundle.opening, bundle.manifest
    yield "INTACT EXCERPT" if bundle.is_excerpt else "INTACT" if bundle.present else "INTACT RECORDS, without chunks"
    if (latest := contradicted_end(bundle)) is not None:
        yield f"NOTICE: the manifest ends at {date(manifest['ended'])}, but another record is dated {date(latest)}"
    digits = f"{int.from_bytes(hashed(b'lucid/fingerprint/v1' + opening['identity'])) % 10**40:040}"
    yield "Signer's fingerprint: " + " ".join(digits[at : at + 5] for at in range(0, 40, 5))
    yield "  Compare it with one from a source that you trust: anyone can sign a recording with a key of their own."
    yield f"Session: {opening['session'].hex()}"
    yield f"Recorded: {date(opening['started'])} to {date(manifest['ended'])}, by the recorder's own clock"
    yield f"Ending: {'complete' if manifest['complete'] else 'INCOMPLETE'}, {manifest['reason']!r}"
    yield f"Length: {clock(max(manifest['ended'] - time_zero(bundle), 0))}, from the first picture or sound"
    if waits := [gap["last"] - gap["first"] for gap in manifest["gaps"] if gap["reason"] in WAITS]:
        yield f"Waited: {clock(max(waits))} for the first guest, with nothing captured"
    yield f"Heads: {len(bundle.heads)}; gaps: {count_gaps(manifest['gaps'])}; guests: {len(manifest['participants'])}"
    yield f"Chunks: {len(bundle.chunks)} listed, {len(bundle.present)} in this file"
    if bundle.forwarded_by:
        yield f"Forwarded: not the signer, but the holder of key {bundle.forwarded_by.hex()} made this file playable"
    if "deletion.cbor" in bundle.files:
        yield "Deleted: the signer states that the recording was deleted"


def describe_content(result: Result) -> Iterator[str]:
    """Yield what was proved about the content, and what is left to other tools."""
    bundle = result.bundle
    if bundle.is_excerpt:
        length = max(bundle.manifest["ended"] - time_zero(bundle), 0)
        yield f"Disclosed of {clock(length)}; all else is WITHHELD or, at the end of a crashed session, not provable:"
        for stream in bundle.opening["streams"]:
            spans = ", ".join(f"{clock(start)} to {clock(end)}" for start, end in result.spans[stream])
            yield f"  {STREAMS[stream]}: {spans or 'nothing'}"
    if result.is_decrypted:
        yield "Content: decrypted and checked"
    else:
        yield "Not checked: the decrypted content, which takes a playable file and its passphrase"
    if result.packaging == "exhibit":
        yield "Exhibit: video.mp4, any parts of it, trail.jsonl and the timestamps' files are those of the proof"
        yield f"SHA-256 of video.mp4: {result.video_sha256}"
        yield "Not checked: trail.txt and facts.html; read trail.jsonl instead, or use `lucid-node verify FILE`"
    if result.packaging == "page":
        yield "Not checked: the page around the proof; do not rely on what a browser shows, but watch what --out writes"
    if "timestamps.cbor" in bundle.files:
        yield "Not checked: the timestamps; use `lucid-node verify FILE`, or `openssl ts -verify` in an exhibit"
    if "anchors.cbor" in bundle.files:
        yield "Not checked: the anchors on a network's chain; use `lucid-node verify FILE --network NETWORK`"
    if bundle.manifest["participants"]:
        yield "Not checked: the guests' view receipts in the audit trail; use `lucid-node verify FILE --seen`"


def read_passphrase(path: str | None) -> str:
    """Return the first line of a file or, on a terminal, what the user types. It is empty if there is neither."""
    if path is not None:
        with open(path, encoding="utf-8", errors="surrogateescape") as file:  # Lucid takes other bytes as they are
            return file.readline().removesuffix("\n")
    return getpass.getpass("Passphrase (Enter to skip the content): ") if sys.stdin.isatty() else ""


def write_streams(result: Result, streams: list[IO[bytes]], directory: str) -> None:
    """Create a directory with the decrypted streams."""
    if not result.is_decrypted:
        raise NotCheckedError("--out needs a playable file and its passphrase: add --passphrase-file FILE")
    os.mkdir(directory, 0o700)
    for stream in result.bundle.opening["streams"]:
        with open(os.path.join(directory, ("video.mp4", "audit.jsonl", "sound.mp4")[stream]), "xb") as output:
            streams[stream].seek(0)
            shutil.copyfileobj(streams[stream], output)
            output.flush()
            os.fsync(output.fileno())


def main(argv: list[str] | None = None) -> int:
    """Check the file that the arguments name, print the verdict and return the exit code."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("file", metavar="FILE", help="a bundle, an excerpt, a page, or an exhibit's ZIP or directory")
    parser.add_argument("--passphrase-file", metavar="FILE", help="read the passphrase from its first line")
    parser.add_argument("--out", metavar="DIR", help="create this directory with the decrypted streams")
    options = parser.parse_args(argv)
    path = Path(options.file)
    try:
        with ExitStack() as stack:
            file = path if path.is_dir() else stack.enter_context(path.open("rb"))
            streams: list[IO[bytes]] = [stack.enter_context(tempfile.TemporaryFile()) for _ in STREAMS]
            result = check_file(file, lambda: read_passphrase(options.passphrase_file), streams)
            if options.out is not None:
                write_streams(result, streams, options.out)
        code, report = 0, [*describe_records(result.bundle), *describe_content(result)]
        if result.loss:
            code, report[0] = 1, "LOST DATA: the exhibit matches its proof, but a part of the recording is missing"
            report.insert(1, f"  {result.loss}")
        if result.enclosures:
            code, report[0] = 1, f"PARTLY COVERED: {report[0]}, but NOT COVERED: {[*result.enclosures]}"
        if result.packaging == "exhibit":
            report[0] += "; trail.txt and facts.html were NOT checked"
        beside = ("lucid-exhibit", "video.mp4", "facts.html", "trail.jsonl")
        if result.packaging != "exhibit" and any((path.parent / name).exists() for name in beside):
            report[0] = f"PROOF ONLY: {report[0]}, but the video beside it was NOT compared"
            report.insert(1, f"  To compare it, name the exhibit's directory instead: {path.absolute().parent}")
    except NotValidError as error:
        code, report = 1, [f"NOT VALID: {error}"]
    except zipfile.BadZipFile:
        code, report = 3, ["NOT CHECKED: the ZIP file is cut off or damaged: copy it again, or ask for the original"]
    except (NotCheckedError, OSError) as error:
        code, report = 3, [f"NOT CHECKED: {error}"]
    except (Exception, KeyboardInterrupt) as error:
        code, report = 3, [f"NOT CHECKED: stopped by {error!r}: try again, or ask for the original file"]
    print("\n".join(report).encode("ascii", "backslashreplace").decode())
    return code


if __name__ == "__main__":
    sys.exit(main())
