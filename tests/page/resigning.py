"""Builds a random bundle in stages, any of which can be edited. The later stages hash and sign the edited value.

A file therefore breaks only the rule that the edit aims at. Records are plain values, so that they can be malformed.
"""

import json
import random
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from blake3 import blake3

from consensus import merkle
from consensus.encoding import MalformedError, decode, encode
from consensus.ids import NO_NETWORK, session_id
from consensus.records import from_value, pack, to_value
from consensus.signing import KeyPair, digest
from node.wallet.handover import to_passphrase
from pipeline.proofs.archive import ANCHORS, DELETION, HANDOVER, OPTIONAL_FILES, TIMESTAMPS, VERSION_NAME, layout
from pipeline.proofs.link_guests import link_guest_incident
from pipeline.proofs.manifest import Chunk, Closer, Participant, Role
from pipeline.proofs.policy import policy_incidents
from pipeline.proofs.timestamps import Timestamps
from pipeline.sealing.chunk import compress
from pipeline.sealing.seal import SessionKeys, encrypt
from pipeline.sealing.sealed_file import Flags, Header
from pipeline.stream import Stream
from tests.pipeline.excerpts import PHRASE
from tests.pipeline.sessions import STARTED, archived, terms
from tests.vectors.stored import vector

Edit = Callable[[Any, random.Random], Any]
"""Returns the value that replaces a stage's, or None after changing it in place."""
STRANGER = KeyPair.from_seed(bytes(range(32)))
POLICY = bytes.fromhex(vector("policy_v1")["body"])
HEAD_MS = 30_000
ENDED = STARTED + 3 * HEAD_MS
"""The time of the last head and of the manifest."""


@dataclass(frozen=True)
class Features:
    """What a bundle has. Those that a rule does not depend on are random."""

    sound: bool
    policy: bool
    guests: bool
    recovered: bool
    chunks: bool
    anchors: bool
    deletion: bool
    handover: bool
    timestamps: bool
    chunk_version: int

    @classmethod
    def draw(cls, rng: random.Random, **required: Any) -> "Features":
        odds = {"sound": 0.3, "policy": 0.3, "guests": 0.3, "recovered": 0.3, "chunks": 0.8}
        odds |= {"anchors": 0.3, "deletion": 0.1, "handover": 0.3, "timestamps": 0.1}
        drawn = {name: rng.random() < chance for name, chance in odds.items()} | {"chunk_version": rng.choice([1, 2])}
        if (drawn | required)["deletion"]:
            drawn["chunks"] = False
        return cls(**drawn | required)


def resigned(rng: random.Random, edits: Mapping[str, Edit], **required: Any) -> bytes:
    """Return a bundle with the `required` features, in which each stage named in `edits` was edited once."""
    builder = _Builder(rng, Features.draw(rng, **required), dict(edits))
    bundle = builder.build()
    assert not builder.edits, f"the bundle has no stage {[*builder.edits]}"
    return bundle


@dataclass
class _Builder:
    rng: random.Random
    has: Features
    edits: dict[str, Edit]
    files: dict[str, bytes] = field(default_factory=dict)
    digests: dict[str, bytes] = field(default_factory=dict)
    """The digest of the latest record of each type."""

    def __post_init__(self) -> None:
        self.terms = terms(str(self.rng.random()), streams=tuple(Stream)[: 2 + self.has.sound])
        self.network = self.rng.choice([NO_NETWORK, self.rng.randbytes(32)])
        self.session = self.terms.opening.session

    def stage(self, name: str, value: Any, is_due: bool = True) -> Any:
        edited = self.edits.pop(name)(value, self.rng) if is_due and name in self.edits else None
        return value if edited is None else edited

    def sign(self, name: str, record: dict[str, Any], key: KeyPair, is_due: bool = True) -> dict[str, Any]:
        body = self.stage(f"{name} bytes", encode(self.stage(name, record, is_due)), is_due)
        self.digests[name] = digest(name, self.network, body)
        signature = self.stage(f"{name} key", key, is_due).sign(name, self.network, body)
        return self.stage(f"signed {name}", {"v": 1, "body": body, "signature": signature}, is_due)

    def build(self) -> bytes:
        identity, has = self.terms.identity, self.has
        policy = encode(self.sign("policy", decode(POLICY), identity)) if has.policy else None
        opening = self.opening()
        self.files["opening.cbor"] = encode(self.sign("opening", opening, identity))
        sealed = list(self.seal_streams())
        listing = {"v": 1, "chunks": self.stage("chunks", [entry for entry, _, _ in sealed])}
        self.stage("listing", listing)
        entries = listing.get("chunks") if isinstance(listing.get("chunks"), list) else []
        heads = list(self.heads([_leaf(entry) for entry, _, _ in sealed], [tail for _, _, tail in sealed]))
        leaves = list(map(_leaf, entries))
        self.files["heads.cbor"] = encode(self.stage("signed heads", heads))
        self.files["listing.cbor"] = self.stage("listing bytes", encode(listing))
        self.files["proofs.cbor"] = encode(self.stage("proofs", [list(proof) for proof in merkle.prove_all(leaves)]))
        manifest = self.manifest(opening, policy, leaves, len(heads))
        self.files["manifest.cbor"] = encode(
            self.sign("manifest", manifest, identity if has.recovered else self.terms.ephemeral)
        )
        self.files["manifest.json"] = _render(opening, manifest)
        self.add_optional_files()
        version = layout([name for name in OPTIONAL_FILES if name in self.files])
        chunks = {name: data for _, (name, data), _ in sealed if has.chunks}
        files = self.stage("files", {VERSION_NAME: version} | self.files | chunks)
        return self.stage("archive", archived(files))

    def opening(self) -> dict[str, Any]:
        key = self.stage("ephemeral key", self.terms.ephemeral.public)
        self.session = session_id(self.terms.opening.owner, self.terms.opening.uuid, key)
        policy = self.digests.get("policy", bytes(32))
        opening = replace(self.terms.opening, session=self.session, network=self.network, ephemeral=key, policy=policy)
        return to_value(opening)

    def seal_streams(self) -> Iterator[tuple[dict[str, Any], tuple[str, bytes], dict[str, Any]]]:
        """Yield each chunk's listing entry, file and tail. The edits apply to video/1, which is compressed."""
        keys = SessionKeys(self.network, self.session, self.terms.secret)
        for stream in self.terms.opening.streams:
            count = 3 if stream is Stream.VIDEO else self.rng.randint(1, 2)
            for index in range(count):
                is_due = (stream, index) == (Stream.VIDEO, 1)
                plain = self.rng.randbytes(40) * 50 if is_due else self.any_plaintext()
                packed = compress(memoryview(plain), always=True)
                flags = Flags.LAST * (index == count - 1) | Flags.RAW * (packed is None)
                gaps = int(stream is Stream.VIDEO and index > 0)
                header = Header(
                    self.network, self.session, stream, index, flags, gaps, len(plain), self.has.chunk_version
                )
                key, nonce = keys.chunk(stream, index), self.rng.randbytes(24)
                stated = self.stage("chunk header", header, is_due)
                payload = self.stage("payload", packed or plain, is_due)
                data = stated.spell(nonce) + encrypt(key.key, nonce, payload, stated.associated())
                data = self.stage("sealed chunk", data, is_due)
                hashes = blake3(data).digest(), key.committed, header.segments(data)
                times = STARTED + 1000 * index, STARTED + 1000 * (index + 1)
                entry = to_value(Chunk(stream, index, *hashes, len(data), len(plain), int(flags), gaps, *times))
                size = self.rng.randint(is_due, len(plain))
                tail = {"v": 1, "stream": int(stream), "index": index, "size": size}
                tail["digest"] = blake3(plain[:size], key=key.commitment).digest()
                name = f"chunks/{stream.name.lower()}-{index:08}.sealed"
                yield self.stage("chunk", entry, is_due), (name, data), self.stage("tail", tail, is_due)

    def any_plaintext(self) -> bytes:
        """Return random bytes, or some that compress. The longest needs several Zstandard blocks, one of them a run."""
        size = self.rng.choice([0, 1, 200, 1024, 17_000])
        return self.rng.randbytes(size) + bytes(self.rng.choices([0, 40, 300_000], [20, 10, 1])[0])

    def heads(self, leaves: list[bytes], tails: list[dict[str, Any]]) -> Iterator[dict[str, Any]]:
        """Yield two heads: one with the tails and the first leaf, and one with the other leaves."""
        contents = [
            {"at": STARTED + HEAD_MS, "leaves": leaves[:1], "tails": tails},
            {"at": ENDED, "leaves": leaves[1:], "tails": []},
        ]
        edited = self.rng.randrange(len(contents))
        for number, content in enumerate(self.stage("heads", contents)):
            previous = self.digests.get("head", self.digests["opening"])
            head = {"v": 1, "session": self.session, "number": number, "previous": previous} | content
            yield self.sign("head", head, self.terms.ephemeral, number == edited)

    def manifest(self, opening: Any, policy: bytes | None, leaves: list[bytes], heads: int) -> dict[str, Any]:
        incidents = [] if policy is None else policy_incidents(policy, STARTED)
        participants = []
        if self.has.guests:
            consent = self.stage("consent", [self.session, opening.get("policy"), opening.get("started")])
            signature = STRANGER.sign("consent", self.network, encode(consent))
            participants.append(Participant(self.rng.choice(list(Role)), STRANGER.public, signature))
            incidents += [link_guest_incident(STRANGER.public, STARTED)] * self.rng.randrange(2)
        gap = {"v": 1, "stream": 0, "offset": 0, "first": STARTED + 1000, "last": STARTED + 1500, "reason": "paused"}
        return {
            "v": 1,
            "session": self.session,
            "opening": self.digests["opening"],
            "ended": ENDED,
            "complete": not self.has.recovered,
            "reason": "closed",
            "closer": int(Closer.IDENTITY if self.has.recovered else Closer.EPHEMERAL),
            "chunk_count": len(leaves),
            "root": merkle.root(leaves),
            "listing": digest("listing", self.network, self.files["listing.cbor"]),
            "heads": heads,
            "last_head": self.digests.get("head", self.digests["opening"]),
            "gaps": [gap],
            "incidents": self.stage("incidents", list(map(to_value, incidents))),
            "participants": list(map(to_value, participants)),
        }

    def add_optional_files(self) -> None:
        identity = self.terms.identity
        if self.has.anchors:
            self.files[ANCHORS] = b"read only with a network file"
        if self.has.deletion:
            deletion = {"v": 1, "session": self.session, "manifest": self.digests["manifest"], "by": identity.public}
            deletion |= {"at": ENDED + 1, "cause": 0, "reason": "asked for", "chunks": 4, "size": 10_000}
            self.files[DELETION] = encode(self.sign("deletion", deletion, identity))
        if self.has.handover:
            secret = self.stage("secret", self.terms.secret)
            recipient = to_passphrase(self.session, secret, PHRASE, (1, 8192), self.rng.randbytes)
            handover = {"v": 1, "session": self.session, "recipients": self.stage("recipients", [to_value(recipient)])}
            self.files[HANDOVER] = encode(self.sign("handover", handover, identity))
        if self.has.timestamps:
            self.files[TIMESTAMPS] = pack(Timestamps(()))


def _leaf(entry: Any) -> bytes:
    try:
        return from_value(Chunk, entry).leaf()
    except MalformedError:
        return bytes(32)


def _render(opening: Any, manifest: Any) -> bytes:
    both = {"opening": opening, "manifest": manifest}
    return json.dumps(both, indent=1, sort_keys=True, ensure_ascii=False, default=bytes.hex).encode() + b"\n"
