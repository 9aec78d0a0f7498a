"""The session verifier: checks records and sealed chunks, and returns a verdict. It needs no secret, network or clock.

    opening ── signed by the identity key; certifies the ephemeral key; the session ID binds owner, UUID and that key
    heads   ── signed by the ephemeral key and chained to the opening; their leaves appear in the listing, in order
    listing ── bound by the manifest; its leaves produce the Merkle root
    chunks  ── each has the hash given in the listing, and its header matches its position

Problems are returned as faults and never raised: `verify` accepts any input. The auditor's page (page/bundle.mjs)
implements the same rules with the same messages. Source: docs/internals/architecture.md, docs/internals/protocol.md §9.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Final, TypeVar

from blake3 import blake3

from consensus import merkle
from consensus.encoding import MalformedError, encode
from consensus.ids import Digest, NodeId, session_id
from consensus.records import unpack, unpack_array
from consensus.signing import verify as verify_signature
from pipeline.proofs.archive import (
    ANCHORS,
    CHUNKS,
    DELETION,
    FORWARDED,
    HANDOVER,
    RECORDS,
    TIMESTAMPS,
    VERSION_NAME,
    VERSION_READ,
    chunk_name,
    entries,
    excerpt_files,
    is_newer_layout,
    optional_files,
)
from pipeline.proofs.deletion import Deletion, verify_deletion
from pipeline.proofs.handover_record import Handover, read_forwarded, read_handover
from pipeline.proofs.link_guests import link_participants, unproven_by_link
from pipeline.proofs.manifest import (
    Chunk,
    Closer,
    Head,
    Listing,
    Manifest,
    Opening,
    Participant,
    Role,
    Signed,
    consent,
    identity,
    open_opening,
    order,
    render,
    signed_by,
)
from pipeline.proofs.policy import Policy, extract_policy, verify_policy
from pipeline.sealing.sealed_file import Flags, parse
from pipeline.stream import Stream

Read = Callable[[Chunk], "memoryview | bytes | None"]
Spread = Callable[[Callable[[Chunk], "Fault | None"], Iterable[Chunk]], Iterable["Fault | None"]]
Result = TypeVar("Result")

HEAD_FAULTS_MAX: Final = 1_000
"""The number of faults after which no further head is checked."""

# A verdict's JSON has statements and reasons only as text, so code selects one by comparing it with its constant.
CHUNK_MISSING: Final = "missing"
ONLY_EXCERPT: Final = "this is an excerpt, not a whole recording"
NEWER_FORMAT: Final = "it has a newer format than this verifier knows: use a newer version of Lucid"
NO_TIME: Final = "when it was recorded: the times are not confirmed by an anchor or a witness"
NO_SIGNER: Final = "who the signer is, unless you compare the signer's key with one that you trust"
NO_PERSON: Final = "who used a guest's key, and whether that person read the notice or looked at the screen"
NOT_PROVEN: Final = (
    "that the recording shows what was really on the screen",
    NO_TIME,
    NO_SIGNER,
)


@dataclass(frozen=True, slots=True)
class Fault:
    """A verification failure, either in a chunk (such as "video/3") or in one of the records."""

    part: str
    reason: str
    chunk: str | None = None


@dataclass(frozen=True, slots=True)
class Evidence:
    """The input of verification: a session's encoded records, and access to its sealed chunks."""

    opening: bytes
    heads: bytes
    listing: bytes
    manifest: bytes
    read: Read | None
    """Returns a chunk's sealed bytes, or None if they are missing. Set it to None to check only the records."""
    rendered: bytes | None = None
    proofs: bytes | None = None


@dataclass(frozen=True, slots=True)
class Verdict:
    """The result of verifying a session."""

    faults: tuple[Fault, ...]
    opening: Opening | None = None
    manifest: Manifest | None = None
    chunks: tuple[Chunk, ...] = ()
    with_chunks: bool = False
    bytes_checked: int = 0
    heads: tuple[Signed, ...] = ()
    anchors: bytes | None = None
    """The bundle's evidence from the chain, unverified. Verifying it requires the genesis (node.chain.evidence)."""
    deletion: Deletion | None = None
    """The signed record of when and why the chunks were deleted."""
    handover: Handover | None = None
    """The recipients who can play the bundle besides its owner."""
    policy: Policy | None = None
    """The policy that limited what guests could be allowed to do."""
    timestamps: bytes | None = None
    """The bundle's timestamps, unverified. Verifying them requires trusted roots (pipeline.proofs.timestamps)."""
    signed: tuple[bytes, bytes] = (b"", b"")
    """The signed opening and manifest as they were encoded, which is what timestamps cover."""
    forwarded_by: NodeId | None = None
    """The node that made the bundle playable, if the signer did not."""

    @property
    def valid(self) -> bool:
        """Whether no fault was found."""
        return not self.faults

    @property
    def link_guests(self) -> list[NodeId]:
        """The keys of the guests who came by link. The other guests came by node."""
        return link_participants(self.manifest) if self.manifest else []

    @property
    def proven(self) -> tuple[str, ...]:
        """The statements that are proven to a reader who trusts the signer's key."""
        if not self.valid:
            return ()
        sealed = (
            ("that the encrypted recording has all its signed parts, unchanged and in their original order",)
            if self.with_chunks
            else ()
        )
        closed = (
            "that the signer certified this session and closed it with this fingerprint of its content (Merkle root)"
        )
        guests = self.manifest.participants if self.manifest else ()
        by_link = self.link_guests
        return (
            *sealed,
            closed,
            *(_describe_guest(guest, by_link=guest.key in by_link) for guest in guests),
        )

    @property
    def not_proven(self) -> tuple[str, ...]:
        """The statements that do not follow from this evidence."""
        by_link = [unproven_by_link(key) for key in self.link_guests]
        if self.deletion is not None:
            return ("what was recorded: the recording was deleted", *by_link, *NOT_PROVEN)
        without = (
            ()
            if self.with_chunks
            else ("that the recording still exists: this bundle contains only its signed records",)
        )
        unknown = (
            "what its policy allowed: the recorder crashed before the policy was added to the manifest",
        ) * self._is_policy_missing
        person = (NO_PERSON,) if self.manifest and self.manifest.participants else ()
        forwarded = [_describe_forwarding(self.forwarded_by)] if self.forwarded_by else []
        return (*without, *unknown, *forwarded, *by_link, *person, *NOT_PROVEN)

    @property
    def _is_policy_missing(self) -> bool:
        return self.opening is not None and any(self.opening.policy) and self.policy is None


_ROLE_TEXTS: Final = {
    Role.CLIENT: "was a guest according to the signer",
    Role.OBSERVER: "was an observer according to the signer",
}


def _describe_guest(guest: Participant, *, by_link: bool) -> str:
    if by_link:
        return f"that key {guest.key.hex()} came by link and {_ROLE_TEXTS[guest.role]}"
    return f"that the holder of key {guest.key.hex()} signed the recording notice and {_ROLE_TEXTS[guest.role]}"


def _describe_forwarding(key: NodeId) -> str:
    return f"that the signer agreed to pass the recording on: the holder of key {key.hex()} made this file playable"


@dataclass(slots=True)
class _Findings:
    """Collects faults during verification."""

    faults: list[Fault] = field(default_factory=list)

    def add(self, part: str, reason: str, chunk: str | None = None) -> None:
        self.faults.append(Fault(part, reason, chunk))

    def try_parse(self, part: str, reader: Callable[[], Result]) -> Result | None:
        try:
            return reader()
        except MalformedError as error:
            self.add(part, f"the {part} was changed or is damaged: {error}")
            return None


def in_turn(check: Callable[[Chunk], Fault | None], chunks: Iterable[Chunk]) -> Iterator[Fault | None]:
    """Check chunks one after another. `verify` uses this unless it is given a parallel strategy."""
    return map(check, chunks)


def verify(evidence: Evidence, spread: Spread = in_turn) -> Verdict:
    """Verify a session. `spread` may check chunks in parallel. The cost is one BLAKE3 pass over the sealed bytes."""
    findings = _Findings()
    signed = findings.try_parse("opening", lambda: unpack(Signed, evidence.opening))
    opening = findings.try_parse("opening", lambda: open_opening(signed)) if signed else None
    listing = findings.try_parse("listing", lambda: unpack(Listing, evidence.listing))
    heads = findings.try_parse("heads", lambda: unpack_array(Signed, evidence.heads, "heads.cbor"))
    closing = findings.try_parse("manifest", lambda: unpack(Signed, evidence.manifest))
    manifest = findings.try_parse("manifest", lambda: unpack(Manifest, closing.body)) if closing else None
    chunks = listing.chunks if listing else ()
    if signed and opening:
        _check_opening(findings, signed, opening)
    policy = None
    if opening and closing and manifest:
        _check_manifest(findings, opening, closing, manifest)
        policy = findings.try_parse("policy", lambda: _policy_of(opening, manifest))
        if listing:
            _check_listing(findings, opening, manifest, listing)
        if listing and heads is not None:
            _check_heads(findings, opening, manifest, heads, chunks)
        _check_derived_files(findings, evidence, opening, manifest, listing)
    if opening and evidence.read is not None:
        read = evidence.read
        findings.faults += filter(None, spread(lambda chunk: _check_chunk(opening, chunk, read), chunks))
    checked = sum(chunk.size for chunk in chunks) if evidence.read is not None else 0
    with_chunks = evidence.read is not None
    faults = tuple(findings.faults)
    encoded = (evidence.opening, evidence.manifest)
    return Verdict(faults, opening, manifest, chunks, with_chunks, checked, heads or (), policy=policy, signed=encoded)


def verify_bundle(archive: memoryview, spread: Spread = in_turn) -> Verdict:
    """Verify a proof bundle like `verify`, and also check every byte of the container."""
    findings = _Findings()
    files = _read_files(findings, archive)
    version = bytes(files.get(VERSION_NAME, b"")[:VERSION_READ])
    if is_newer_layout(version):  # it may break any rule below, so nothing counts as a fault of the recording
        return Verdict((Fault("packaging", NEWER_FORMAT),))
    if excerpt_files(version) is not None:
        return Verdict((Fault("bundle", ONLY_EXCERPT), *findings.faults))
    added = optional_files(version)
    if added is None:
        unknown = f"of an unsupported layout ({version!r}): use a newer version of Lucid" if version else "missing"
        findings.add("bundle", f"this is not a readable proof bundle: {VERSION_NAME} is {unknown}")
        return Verdict(tuple(findings.faults))
    if FORWARDED in files and HANDOVER not in added:
        added = (*added, FORWARDED)
    for name in (*RECORDS, *added):
        if name not in files:
            findings.add("bundle", f"{name} is missing from the bundle")
    parts = [bytes(files.get(name, b"")) for name in RECORDS]
    opening, heads, listing, proofs, manifest, rendered = parts
    with_chunks = any(name.startswith(CHUNKS) for name in files)
    read: Read | None = (lambda chunk: files.get(chunk_name(chunk))) if with_chunks else None
    verdict = verify(Evidence(opening, heads, listing, manifest, read, rendered, proofs), spread)
    expected = [VERSION_NAME, *RECORDS, *added, *(map(chunk_name, verdict.chunks) if with_chunks else ())]
    if not _in_order(list(files), expected):
        findings.add("bundle", "the bundle contains unexpected files, or its files are out of order")
    more = {name: bytes(files[name]) for name in added if name in files}
    if DELETION in more:
        verdict = with_deletion(verdict, more[DELETION])
    verdict = _with_handover(findings, verdict, more)
    faults = (*findings.faults, *verdict.faults)
    return replace(verdict, faults=faults, anchors=more.get(ANCHORS), timestamps=more.get(TIMESTAMPS))


def _with_handover(findings: _Findings, verdict: Verdict, files: Mapping[str, bytes]) -> Verdict:
    """Add the signer's handover or a forwarded one, if it is among a bundle's files."""
    opening = verdict.opening
    if opening and HANDOVER in files:
        return replace(verdict, handover=findings.try_parse(HANDOVER, lambda: read_handover(files[HANDOVER], opening)))
    if opening and FORWARDED in files:
        forwarded = findings.try_parse("forwarded handover", lambda: read_forwarded(files[FORWARDED], opening))
        if forwarded is not None:
            return replace(verdict, handover=forwarded.handover, forwarded_by=forwarded.by)
    return verdict


def _read_files(findings: _Findings, archive: memoryview) -> dict[str, memoryview]:
    files = dict[str, memoryview]()
    try:
        for entry in entries(archive):
            if entry.name in files:
                findings.add("bundle", f"{entry.name} is in the bundle twice")
            files[entry.name] = entry.data
    except MalformedError as error:
        findings.add("bundle", str(error))
    return files


def with_deletion(verdict: Verdict, signed: bytes, holder: bytes | None = None) -> Verdict:
    """Add a signed deletion record to a verdict, or a fault if `verify_deletion` refuses it."""
    findings = _Findings()
    opening = verdict.opening
    manifest = verdict.manifest
    if opening is None or manifest is None:
        return verdict  # already has faults
    deletion = findings.try_parse("deletion", lambda: verify_deletion(signed, opening, manifest, holder))
    return replace(verdict, faults=(*verdict.faults, *findings.faults), deletion=deletion)


def _in_order(names: list[str], expected: list[str]) -> bool:
    present = set(names)
    return names == [name for name in expected if name in present]


def _check_opening(findings: _Findings, signed: Signed, opening: Opening) -> None:
    if not signed_by(signed, Opening, opening.identity, opening.network):
        findings.add("opening", "the signature of the opening does not match the signer's key")
    if session_id(opening.owner, opening.uuid, opening.ephemeral) != opening.session:
        findings.add("opening", "the session ID does not match the owner, UUID and ephemeral key")
    if not opening.streams or sorted(set(opening.streams)) != list(opening.streams):
        findings.add("opening", "the list of streams is empty, out of order or has duplicates")


def _check_manifest(findings: _Findings, opening: Opening, closing: Signed, manifest: Manifest) -> None:
    key = opening.ephemeral if manifest.closer is Closer.EPHEMERAL else opening.identity
    if not signed_by(closing, Manifest, key, opening.network):
        findings.add("manifest", "the signature of the manifest does not match its key")
    if manifest.complete and manifest.closer is not Closer.EPHEMERAL:
        findings.add(
            "manifest", "the session is marked as complete, but was not closed with the recorder's ephemeral key"
        )
    if manifest.session != opening.session or manifest.opening != identity(opening, opening.network):
        findings.add("manifest", "the manifest belongs to another session")
    for gap in manifest.gaps:
        if gap.stream not in opening.streams:
            findings.add("manifest", "a gap refers to a stream that the session does not have")
    for incident in manifest.incidents:
        if incident.damaging:
            findings.add("incident", incident.what)
    for participant in manifest.participants:
        signable = consent(opening.session, opening.policy, opening.started)
        if not verify_signature(participant.key, participant.signature, "consent", opening.network, signable):
            findings.add("manifest", f"the {participant.role.name.lower()}'s signature does not match")


def _policy_of(opening: Opening, manifest: Manifest) -> Policy | None:
    """Return the policy that the opening refers to. It may be missing only if the recorder crashed."""
    if not any(opening.policy):
        return None
    signed = extract_policy(manifest.incidents)
    if signed is None and manifest.closer is Closer.EPHEMERAL:
        raise MalformedError("it is missing from the manifest")
    return None if signed is None else verify_policy(signed, opening.policy, opening.identity, opening.network)


def _check_listing(findings: _Findings, opening: Opening, manifest: Manifest, listing: Listing) -> None:
    chunks = listing.chunks
    if identity(listing, opening.network) != manifest.listing:
        findings.add("listing", "the listing does not match the signed manifest")
    if len(chunks) != manifest.chunk_count or merkle.root([chunk.leaf() for chunk in chunks]) != manifest.root:
        findings.add("listing", "the listed chunks do not match the Merkle root in the manifest")
    if list(order(chunks)) != list(chunks):
        findings.add("listing", "the chunks are not in order")
    for stream in opening.streams:
        _check_stream(findings, manifest, stream, [chunk for chunk in chunks if chunk.stream is stream])
    if any(chunk.stream not in opening.streams for chunk in chunks):
        findings.add("listing", "a chunk belongs to a stream that the session does not have")


def _check_stream(findings: _Findings, manifest: Manifest, stream: Stream, chunks: list[Chunk]) -> None:
    if [chunk.index for chunk in chunks] != list(range(len(chunks))):
        findings.add("listing", f"the {stream.name.lower()} stream has a missing or duplicate chunk")
    if any(chunk.flags & Flags.LAST for chunk in chunks[:-1]) or not (chunks and chunks[-1].flags & Flags.LAST):
        findings.add("listing", f"the {stream.name.lower()} stream does not end with its last chunk")
    counts = [chunk.gaps for chunk in chunks]
    noted = sum(gap.stream is stream for gap in manifest.gaps)
    if counts != sorted(counts) or (counts and counts[-1] != noted):
        findings.add(
            "listing", f"the gaps of the {stream.name.lower()} stream do not match the gap counts of its chunks"
        )


def _check_heads(
    findings: _Findings, opening: Opening, manifest: Manifest, heads: tuple[Signed, ...], chunks: tuple[Chunk, ...]
) -> None:
    previous = identity(opening, opening.network)
    at = int(opening.started)
    by_leaf = {chunk.leaf(): chunk for chunk in chunks}
    plain = {(chunk.stream, chunk.index): chunk.plain for chunk in chunks}
    headed: dict[int, int] = {}
    if len(heads) != manifest.heads:
        findings.add("heads", f"there are {len(heads)} heads, but the signed manifest states {manifest.heads}")
    for number, signed in enumerate(heads):
        if len(findings.faults) >= HEAD_FAULTS_MAX:
            findings.add("heads", f"there are too many faults: the heads from {number} on were not checked")
            return
        head = findings.try_parse(f"head {number}", lambda signed=signed: unpack(Head, signed.body))  # type: ignore[misc]
        if head is None:
            return
        part = f"head {number}"
        if not signed_by(signed, Head, opening.ephemeral, opening.network):
            findings.add(part, f"the signature of head {number} does not match the session's key")
        if head.number != number or head.previous != previous or head.session != opening.session or head.at < at:
            findings.add(part, f"head {number} does not follow from the previous record")
        if not _count_leaves(head, by_leaf, headed):
            findings.add(part, f"head {number} refers to a chunk that is missing from the listing or out of order")
        for tail in head.tails:
            held = plain.get((tail.stream, tail.index), 0)
            if held < tail.size:
                name = f"{tail.stream.name.lower()}/{tail.index}"
                findings.add(part, f"head {number} attests {tail.size} bytes of {name}, which has only {held}", name)
        previous = identity(head, opening.network)
        at = head.at
    if previous != manifest.last_head:
        findings.add("heads", "the last head does not match the signed manifest")
    if manifest.closer is Closer.EPHEMERAL and sum(headed.values()) != len(chunks):
        findings.add("heads", "the heads do not cover every chunk")


def _count_leaves(head: Head, by_leaf: dict[Digest, Chunk], headed: dict[int, int]) -> bool:
    """Add a head's chunks to each stream's count in `headed`. Return whether all are listed and in order."""
    is_in_order = True
    for leaf in head.leaves:
        chunk = by_leaf.get(leaf)
        if chunk is None or chunk.index != headed.get(chunk.stream, 0):
            is_in_order = False
        else:
            headed[chunk.stream] = chunk.index + 1
    return is_in_order


def _check_derived_files(
    findings: _Findings, evidence: Evidence, opening: Opening, manifest: Manifest, listing: Listing | None
) -> None:
    if evidence.rendered is not None and evidence.rendered != render(opening, manifest).encode():
        findings.add("manifest.json", "manifest.json does not match the signed manifest")
    if evidence.proofs is not None and listing:
        _check_proofs(findings, manifest, listing.chunks, evidence.proofs)


def _check_proofs(findings: _Findings, manifest: Manifest, chunks: tuple[Chunk, ...], proofs: bytes) -> None:
    # The proofs are several times the size of the listing, so they are computed only if the file could hold them.
    shortest = 32 * len(chunks) * (len(chunks).bit_length() - 1)
    if (
        len(chunks) != manifest.chunk_count
        or len(proofs) < shortest
        or proofs != encode([list(proof) for proof in merkle.prove_all([chunk.leaf() for chunk in chunks])])
    ):
        findings.add("proofs", "the inclusion proofs do not match the listed chunks")


def _check_chunk(opening: Opening, chunk: Chunk, read: Read) -> Fault | None:
    """Return the first fault in a chunk's sealed bytes, or None."""
    try:
        data = read(chunk)
    except OSError as error:
        return Fault("chunk", f"cannot be read: {error.strerror or error}", chunk.name)
    if data is None:
        return Fault("chunk", CHUNK_MISSING, chunk.name)
    reason = find_chunk_fault(opening, chunk, data)
    return None if reason is None else Fault("chunk", reason, chunk.name)


def find_chunk_fault(opening: Opening, chunk: Chunk, data: memoryview | bytes) -> str | None:
    """Return how a chunk's sealed bytes differ from its signed record, or None."""
    if Digest(blake3(data).digest()) != chunk.file:
        try:
            other = parse(data)[0]
        except MalformedError:
            other = None
        if other and other.session != opening.session:
            return "the file belongs to another session"
        if other and (other.stream, other.index) != (chunk.stream, chunk.index):
            return f"the file contains {other.stream.name.lower()}/{other.index} instead"
        if len(data) != chunk.size:
            return f"the file has {len(data)} bytes instead of {chunk.size}"
        return f"its {'bytes were' if other else 'header was'} changed"
    try:
        header, _ = parse(data)
    except MalformedError as error:
        return str(error)
    stated = (
        opening.network,
        opening.session,
        chunk.stream,
        chunk.index,
        chunk.flags,
        chunk.gaps,
        chunk.plain,
        chunk.size,
    )
    actual = (
        header.network,
        header.session,
        header.stream,
        header.index,
        header.flags,
        header.gaps,
        header.plain,
        len(data),
    )
    if actual != stated:
        return "its header does not match the listing"
    if header.segments(data) != chunk.segments:
        return "its segment root does not match the listing"
    return None
