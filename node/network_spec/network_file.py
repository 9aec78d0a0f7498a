"""The signed network file: the immutable genesis, and the addresses of the bootstrap nodes.

    network ID    H("genesis" ‖ genesis)
    signed body   NetworkTerms { genesis, sequence, issued, bootstrap }, signed by genesis.author
    amendment     the rules, bootstrap nodes and storage terms that a quorum of the voters has signed

The ID covers only the genesis, so the author can sign new bootstrap addresses under a higher sequence number without
creating a different network. The file is text, so that it can be read, emailed and shown as a QR code:

    lucid-network 1                    (2 or 3 with those rules; 4 with storage terms; 5 with rules 4)
    # comments, regenerated whenever the file is written and ignored when it is read
    base32 (RFC 4648, upper case, no padding) of Signed { body, signature }, 64 characters per line

The defaults of each mode are those of docs/internals/protocol.md §1. Readers check the bounds, so that no node joins a
network whose slots are too short for Tor.
"""

import hashlib
import re
from base64 import b32decode, b32encode
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from enum import IntEnum
from itertools import groupby
from typing import TYPE_CHECKING, Annotated, ClassVar, Final, NamedTuple

from consensus.encoding import MalformedError, decode
from consensus.ids import NO_NETWORK, Millis, Network, NodeId
from consensus.params import ERA_LOT, RANK_MS_MIN, RULES_1, RULES_2, RULES_3, RULES_4, LeaderRule
from consensus.records import Added, Between, Most, Size, from_value, pack, unpack
from consensus.replicas.terms import ORIGINAL_TERMS, StorageTerms
from consensus.signing import KeyPair, digest, verify
from consensus.time_units import DAY_S
from node.network_spec.payout_config import Payouts
from node.network_spec.stages import STAGES_MAX, PayoutStage, check_first, check_successor, without_postponed
from node.text.pasted_text import decode_base32, decode_code, has_prefix
from pipeline.proofs.manifest import Signed

if TYPE_CHECKING:
    from node.network_spec.proven_voters import ProvenVoters

HEADER: Final = "lucid-network 1"
HEADER_2: Final = "lucid-network 2"
_HEADERS: Final = tuple(f"lucid-network {version}" for version in range(1, 6))
_LETTERS: Final = re.compile("[A-Z2-7]+")
QR_PREFIX: Final = "LUCID-NETWORK:1:"
"""The prefix of the base32 text in a QR code, whose alphanumeric mode has capitals, digits, colon and hyphen."""

VOTER_PROOF_BYTES_MAX: Final = 2 << 20
FILE_BYTES_MAX: Final = 4 << 20
"""The size limit of a network file from any source. It leaves room for the longest proof in a quoted email."""
LAST_SEQUENCE: Final = 1 << 32
"""The sequence number at which amendments stop counting. Their epochs still order them."""
LEASE_DAYS_MIN: Final = 30
"""The shortest lease outside devnets. A shorter one would not outlast a holiday or the replacement of a disk."""
SUGGESTED_NODES_MAX: Final = 4
SIGNED_DOMAIN: Final = "network"
AMENDMENT_DOMAIN: Final = "network amendment"
_NAME: Final = re.compile(r"[a-z0-9][a-z0-9-]{0,31}")
_ONION: Final = re.compile(r"/onion3/([a-z2-7]{56}):([1-9][0-9]{0,4})")
_LOOPBACK: Final = re.compile(r"/ip4/127\.0\.0\.1/tcp/([1-9][0-9]{0,4})")


class Mode(IntEnum):
    """The purpose of a network."""

    MAINNET = 1
    SANDBOX = 2
    DEVNET = 3


class Carrier(IntEnum):
    """The transport between nodes."""

    TOR = 1
    LOOPBACK = 2
    """Plain TCP on 127.0.0.1. It provides no anonymity, so it is only for devnets on one machine."""


@dataclass(frozen=True, slots=True)
class Timing:
    """The consensus parameters as stored (docs/internals/protocol.md §1). None stands for the default of the network's
    mode.
    """

    VERSION: ClassVar = 1
    slot_s: Annotated[int, Between(1, 3600)]
    hour_slots: Annotated[int, Between(3, 3600)]
    """Slots per epoch."""
    era_hours: Annotated[int, Between(1, 10_000)]
    """Epochs per era."""
    month_hours: Annotated[int, Between(1, 100_000)]
    """Epochs per payout period."""
    rank_ms: Annotated[int, Between(100, 10_000)]
    """The delay T between a slot's leaders: the one with rank r may propose a block r·T after the slot starts."""
    vote_ms: Annotated[int, Between(1, 3_600_000)]
    """The time after the start of a slot at which voters vote."""
    window_days: Annotated[int, Between(1, 365)]
    """leaderWindowDays: the number of days for which work counts."""
    cooldown_slots: Annotated[int | None, Added()] = None
    report_slots: Annotated[int | None, Added()] = None
    cap_mb: Annotated[int | None, Added()] = None
    voter_hours: Annotated[int | None, Added()] = None
    miss_hours: Annotated[int | None, Added()] = None


@dataclass(frozen=True, slots=True)
class Genesis:
    """The immutable definition of a network."""

    VERSION: ClassVar = 1
    name: Annotated[str, Most(32)]
    mode: Mode
    author: Annotated[NodeId, Size(32)]
    """The node that signs this file and its later versions."""
    created: Millis
    timing: Timing
    leader_rule: LeaderRule
    founders: Annotated[tuple[Annotated[NodeId, Size(32)], ...], Most(64)]
    """The initial voters. The first is the fallback proposer."""
    admission_bits: Annotated[int, Between(0, 32)]
    """The initial proof of work for joining: 2^bits Argon2id hashes of 64 MiB on average, until the difficulty is first
    adjusted (docs/internals/protocol.md §3).
    """
    carrier: Carrier
    rules: Annotated[int, Between(RULES_1, RULES_4), Added()] = RULES_1
    """The version of the consensus rules with which the network starts."""


@dataclass(frozen=True, slots=True)
class BootstrapNode:
    """A node that new nodes contact first, and its addresses."""

    VERSION: ClassVar = 1
    node: Annotated[NodeId, Size(32)]
    addresses: Annotated[tuple[Annotated[str, Most(96)], ...], Most(8)]


@dataclass(frozen=True, slots=True)
class Amendment:
    """All that the voters can change. It names no revision of the author's, so it cannot bring back an old one."""

    VERSION: ClassVar = 1
    epoch: int
    proof: Annotated[bytes, Most(VOTER_PROOF_BYTES_MAX)]
    """A ChainProof from the genesis to the final checkpoint of `epoch`. It shows who the voters were."""
    sequence: Annotated[int, Between(1, LAST_SEQUENCE)]
    adoption_era: Annotated[int, Between(0, 1 << 32)]
    adoption_3_era: Annotated[int, Between(0, 1 << 32)]
    bootstrap: Annotated[tuple[BootstrapNode, ...], Most(32)]
    """Empty if the author's bootstrap nodes apply."""
    storage: Annotated[StorageTerms | None, Added()] = None
    """None if the author's storage terms apply."""
    adoption_4_era: Annotated[int, Between(0, 1 << 32), Added()] = 0


@dataclass(frozen=True, slots=True)
class VoterSignature:
    """A signature of an amendment with a voter's identity key."""

    VERSION: ClassVar = 1
    voter: Annotated[NodeId, Size(32)]
    signature: Annotated[bytes, Size(64)]


class Adoption(NamedTuple):
    """A version of the rules, and the era from which a network follows it."""

    rules: int
    era: int


@dataclass(frozen=True, slots=True)
class NetworkTerms:
    """The network specification that the author signs, and the voters' amendment. The properties combine the two."""

    VERSION: ClassVar = 1
    genesis: Genesis
    sequence: int
    """The version number: of two files for one network, the one with the higher sequence is newer."""
    issued: Millis
    bootstrap: Annotated[tuple[BootstrapNode, ...], Most(32)]
    adoption_era: Annotated[int, Between(0, 1 << 32), Added()] = field(default=0, kw_only=True)
    """The era from which a network that started with rules 1 follows rules 2, or 0 if it has not adopted them."""
    adoption_3_era: Annotated[int, Between(0, 1 << 32), Added()] = field(default=0, kw_only=True)
    """The same for rules 3."""
    adoption_4_era: Annotated[int, Between(0, 1 << 32), Added()] = field(default=0, kw_only=True)
    """The same for rules 4."""
    amendment: Annotated[Amendment | None, Added()] = field(default=None, kw_only=True)
    signatures: Annotated[tuple[VoterSignature, ...], Most(ERA_LOT), Added()] = field(default=(), kw_only=True)
    """The voters' signatures of the amendment, in order of node ID."""
    storage: Annotated[StorageTerms | None, Added()] = field(default=None, kw_only=True)

    @property
    def stated_storage(self) -> StorageTerms | None:
        """The voters' storage terms, or else the author's. Releases up to 0.4.0 read only files that have neither."""
        return (self.amendment or self).storage or self.storage

    @property
    def storage_terms(self) -> StorageTerms:
        """The number of copies and the lease in force."""
        return self.stated_storage or ORIGINAL_TERMS

    @property
    def rules_2_era(self) -> int | None:
        """The first era under rules 2: 0 from the genesis on, or None if the network has not adopted them."""
        return 0 if self.genesis.rules >= RULES_2 else (self.amendment or self).adoption_era or None

    @property
    def rules_3_era(self) -> int | None:
        """The same for rules 3."""
        return 0 if self.genesis.rules >= RULES_3 else (self.amendment or self).adoption_3_era or None

    @property
    def rules_4_era(self) -> int | None:
        """The same for rules 4."""
        return 0 if self.genesis.rules >= RULES_4 else (self.amendment or self).adoption_4_era or None

    @property
    def adoptions(self) -> tuple[Adoption, ...]:
        """The changes of the rules since the genesis, past or announced, oldest first."""
        eras = {RULES_2: self.rules_2_era, RULES_3: self.rules_3_era, RULES_4: self.rules_4_era}
        return tuple(Adoption(rules, era) for rules, era in eras.items() if era)

    @property
    def adoption(self) -> Adoption | None:
        """The last of those changes."""
        return max(self.adoptions, default=None)

    @property
    def newest_rules(self) -> int:
        """The version of the rules after all those changes."""
        return (self.adoption or self.genesis).rules

    @property
    def version(self) -> int:
        """The number in the file's first line, by which an earlier release sees that it cannot read the file."""
        if self.newest_rules == RULES_4 or self.adoption_4_era:  # an amendment may override the author's date
            return 5
        return 4 if self.stated_storage else self.newest_rules

    @property
    def bootstrap_nodes(self) -> tuple[BootstrapNode, ...]:
        """The bootstrap nodes in force."""
        return (self.amendment or self).bootstrap or self.bootstrap

    @property
    def signers(self) -> list[NodeId]:
        """The voters that have signed the amendment."""
        return [signature.voter for signature in self.signatures]

    @property
    def network(self) -> Network:
        """The network ID."""
        return network_id(self.genesis)


@dataclass(frozen=True, slots=True)
class PayingTerms(NetworkTerms):
    """The specification of a network that has payouts."""

    VERSION: ClassVar = 2
    payouts: Payouts


@dataclass(frozen=True, slots=True)
class StagedTerms(PayingTerms):
    """The specification of a network that has changed its payouts. `payouts` remains the first configuration."""

    VERSION: ClassVar = 3
    stages: Annotated[tuple[PayoutStage, ...], Most(STAGES_MAX)]


@dataclass(frozen=True, slots=True)
class SuggestingTerms(StagedTerms):
    """The specification of a network whose author suggests TRON nodes to the members that have configured none."""

    VERSION: ClassVar = 4
    tron_nodes: Annotated[tuple[Annotated[str, Most(512)], ...], Most(SUGGESTED_NODES_MAX)]
    """Entries as in the setting `tron.nodes`. A member checks them before use (node/tron/node_settings.py)."""


_USUAL: Final = Timing(120, 30, 168, 720, 5_000, 45_000, 30)
TIMINGS: Final = {Mode.MAINNET: _USUAL, Mode.SANDBOX: _USUAL, Mode.DEVNET: Timing(5, 4, 3, 12, 300, 3_000, 30)}
"""The default timing of each mode (docs/internals/protocol.md §1)."""

ADMISSION_BITS: Final = {Mode.MAINNET: 10, Mode.SANDBOX: 6, Mode.DEVNET: 0}
"""The initial proof of work for joining, by mode. It takes minutes, seconds and no work respectively."""


def network_id(genesis: Genesis) -> Network:
    """Return the 32-byte domain-separated BLAKE3 of the genesis, which prefixes everything signed on the network."""
    return Network(digest("genesis", NO_NETWORK, pack(genesis)))


def seal_terms(terms: NetworkTerms, author: KeyPair) -> Signed:
    """Sign a network specification. Raises MalformedError for one that `open_terms` would reject."""
    check_terms(terms)
    if author.public != terms.genesis.author:
        raise MalformedError("only the author named in the genesis can sign this network's file")
    return Signed(pack(terms), author.sign(SIGNED_DOMAIN, terms.network, pack(unamended(terms))))


def open_terms(signed: Signed) -> NetworkTerms:
    """Verify and decode a signed network specification.

    Raises MalformedError if the author did not sign it, its amendment lacks a quorum or a parameter is out of bounds.
    """
    terms = open_proposal(signed)
    if terms.amendment and not voters_of(terms.genesis, terms.amendment.proof).is_quorum(terms.signers):
        raise MalformedError(
            "too few voters have signed it: a voter signs with `lucid-node network upgrade --sign FILE`"
        )
    return terms


def open_proposal(signed: Signed) -> NetworkTerms:
    """Do the same as `open_terms`, but accept an amendment that still needs signatures."""
    terms = _read(signed.body)
    check_terms(terms)
    if not verify(terms.genesis.author, signed.signature, SIGNED_DOMAIN, terms.network, pack(unamended(terms))):
        raise MalformedError("the signature is not that of the network's author")
    if terms.amendment is None:
        return terms
    voters = voters_of(terms.genesis, terms.amendment.proof)
    if voters.epoch != terms.amendment.epoch:
        raise MalformedError("its proof of the voters is for another epoch")
    if terms.signers != sorted(voters.nodes.intersection(terms.signers)):
        raise MalformedError("a signer is not a voter, is listed twice or is out of order")
    message = amendment_id(terms)
    for one in terms.signatures:
        if not verify(one.voter, one.signature, AMENDMENT_DOMAIN, terms.network, message):
            raise MalformedError(f"the signature of voter {one.voter.hex()[:8]} is invalid")
    return terms


def voters_of(genesis: Genesis, proof: bytes) -> "ProvenVoters":
    """Return the voters that an amendment's proof leads to. Raises MalformedError."""
    from node.network_spec.proven_voters import verify_voters  # it loads the consensus, which most files do not need

    return verify_voters(proof, network_id(genesis), genesis.founders, genesis.rules)


def unamended(terms: NetworkTerms) -> NetworkTerms:
    """Return the part of a specification that the author signs."""
    return replace(terms, amendment=None, signatures=())


def amendment_id(terms: NetworkTerms) -> bytes:
    """Return the hash that the voters sign, or nothing if there is no amendment."""
    return b"" if terms.amendment is None else digest(AMENDMENT_DOMAIN, terms.network, pack(terms.amendment))


def with_amendment(signed: Signed, source: NetworkTerms) -> tuple[Signed, NetworkTerms]:
    """Return a verified file with the amendment and signatures of `source`. The author's signature stays valid."""
    terms = replace(_read(signed.body), amendment=source.amendment, signatures=source.signatures)
    return Signed(pack(terms), signed.signature), terms


def with_adoptions(terms: NetworkTerms, adoptions: Sequence[Adoption]) -> NetworkTerms:
    """Return unsigned terms with other dates for the rules. They go into the amendment if there is one."""
    eras = dict(adoptions)
    second, third, fourth = (eras.get(rules, 0) for rules in (RULES_2, RULES_3, RULES_4))
    if terms.amendment is None:
        return replace(terms, adoption_era=second, adoption_3_era=third, adoption_4_era=fourth)
    amendment = replace(terms.amendment, adoption_era=second, adoption_3_era=third, adoption_4_era=fourth)
    return replace(terms, amendment=amendment)


def _read(body: bytes) -> NetworkTerms:
    value = decode(body)
    version = value.get("v") if isinstance(value, dict) else None
    kinds = (PayingTerms, StagedTerms, SuggestingTerms)
    return from_value(next((kind for kind in kinds if version == kind.VERSION), NetworkTerms), value)


def suggested_nodes(terms: NetworkTerms | None) -> tuple[str, ...]:
    """Return the TRON nodes that the network's author suggests, if any."""
    return terms.tron_nodes if isinstance(terms, SuggestingTerms) else ()


def payouts_of(terms: NetworkTerms) -> Payouts | None:
    """Return the newest payout configuration, or None if the network has none.

    It may belong to books that open in the future, unless the terms come from `in_force`.
    """
    stages = stages_of(terms)
    return stages[-1].payouts if stages else None


def stages_of(terms: NetworkTerms) -> tuple[PayoutStage, ...]:
    """Return all payout stages, including the first configuration; none if the network has no payouts."""
    if not isinstance(terms, PayingTerms):
        return ()
    first = PayoutStage(terms.payouts.first_month, terms.genesis.created, terms.payouts, 0)
    return (first, *(terms.stages if isinstance(terms, StagedTerms) else ()))


def stage_of(terms: NetworkTerms, period: int) -> PayoutStage:
    """Return the stage under which a period's payroll is calculated. The network must have payouts."""
    stages = without_postponed(stages_of(terms))
    return next((stage for stage in reversed(stages) if stage.period <= period), stages[0])


def first_stages(terms: NetworkTerms, count: int) -> NetworkTerms:
    """Return the terms with only their first `count` payout stages."""
    return replace(terms, stages=terms.stages[: count - 1]) if isinstance(terms, StagedTerms) else terms


def in_force(terms: NetworkTerms, now: Millis) -> NetworkTerms:
    """Return the terms without the stages whose books have not opened yet."""
    period = period_at(terms, now)
    opened = [stage for stage in stages_of(terms) if not stage.payouts.books or stage.payouts.first_month <= period]
    return first_stages(terms, len(opened))


def period_at(terms: NetworkTerms, time: Millis) -> int:
    """Return the payout period that contains a time."""
    return (time - terms.genesis.created) // _period_ms(terms)


def period_start(terms: NetworkTerms, period: int) -> Millis:
    """Return the time at which a payout period begins."""
    return Millis(terms.genesis.created + period * _period_ms(terms))


def _period_ms(terms: NetworkTerms) -> int:
    timing = terms.genesis.timing
    return 1_000 * timing.slot_s * timing.hour_slots * timing.month_hours


def newer(terms: NetworkTerms, than: NetworkTerms) -> bool:
    """Return whether `terms` is for the same network as `than`, and has a later revision or a later amendment."""
    return terms.network == than.network and any(rank(terms) > rank(than) for rank in (_revision_rank, _amendment_rank))


def combine(files: Sequence[Signed]) -> tuple[Signed, NetworkTerms]:
    """Return the latest revision among verified files of one network, with the latest amendment among them."""
    terms = {signed: _read(signed.body) for signed in files}
    latest = max(files, key=lambda signed: _revision_rank(terms[signed]))
    return with_amendment(latest, max(terms.values(), key=_amendment_rank))


def _revision_rank(terms: NetworkTerms) -> tuple[int, int, int, int, bytes]:
    """Order the author's revisions. An author who has used a sequence number twice must not cause two dates."""
    storage = pack(terms.storage) if terms.storage else b""
    return terms.sequence, terms.adoption_4_era, terms.adoption_3_era, terms.adoption_era, storage


def _amendment_rank(terms: NetworkTerms) -> tuple[int, int, bytes]:
    """Order amendments. The proven epoch comes first, so that no sequence number outranks later voters."""
    amendment = terms.amendment
    return (0, 0, b"") if amendment is None else (amendment.epoch, amendment.sequence, amendment_id(terms))


def check_terms(terms: NetworkTerms) -> None:
    """Raise MalformedError with the first rule that a network specification violates."""
    check_genesis(terms.genesis)
    for part in (terms, terms.amendment):
        if part is not None:
            _check_eras(terms.genesis.rules, part.adoption_era, part.adoption_3_era, part.adoption_4_era)
            _check_bootstrap(part.bootstrap, terms.genesis.carrier)
            _check_lease(part.storage or ORIGINAL_TERMS, terms.genesis)
    if bool(terms.amendment) != bool(terms.signatures):
        raise MalformedError("an amendment and the voters' signatures must come together")
    if terms.amendment and terms.rules_3_era is None:
        raise MalformedError("an amendment must adopt or keep rules 3")
    if isinstance(terms, PayingTerms):
        check_first(terms.payouts)
    stages = stages_of(terms)
    for at, stage in enumerate(stages[1:], 1):
        if stage.period <= period_at(terms, stage.signed):
            raise MalformedError("a payout stage must start in a period after the one in which it is signed")
        check_successor(stages[:at], stage)


def _check_eras(first_rules: int, second: int, third: int, fourth: int) -> None:
    """Raise MalformedError unless a network can adopt rules 2, 3 and 4 in these eras. An era of 0 means never."""
    eras = {RULES_2: second, RULES_3: third, RULES_4: fourth}
    for rules, era in eras.items():
        if era and first_rules >= rules:
            raise MalformedError(f"a network that started with rules {first_rules} cannot adopt them")
        if era and first_rules < rules - 1 and not 0 < eras[rules - 1] <= era:
            raise MalformedError(f"a network cannot adopt rules {rules} before rules {rules - 1}")


def _check_lease(storage: StorageTerms, genesis: Genesis) -> None:
    if storage.lease_epochs == 0 or storage.lease_start + (storage.lease_epochs or 0) > 1 << 32:
        raise MalformedError("a lease must last at least one epoch, and end within 2^32 epochs of the genesis")
    if storage.lease_epochs is None or genesis.mode is Mode.DEVNET:
        return
    if storage.lease_epochs * genesis.timing.hour_slots * genesis.timing.slot_s < LEASE_DAYS_MIN * DAY_S:
        raise MalformedError(f"a lease must last at least {LEASE_DAYS_MIN} days, except on a devnet")


def _check_bootstrap(nodes: Sequence[BootstrapNode], carrier: Carrier) -> None:
    if len({bootstrap.node for bootstrap in nodes}) != len(nodes):
        raise MalformedError("a bootstrap node is listed twice")
    for bootstrap in nodes:
        if not bootstrap.addresses:
            raise MalformedError(f"bootstrap node {bootstrap.node.hex()[:8]} has no address")
        for address in bootstrap.addresses:
            check_address(address, carrier)


def check_genesis(genesis: Genesis) -> None:
    """Raise MalformedError with the first rule that a genesis violates (docs/internals/protocol.md §1, §5)."""
    timing = genesis.timing
    devnet = genesis.mode is Mode.DEVNET
    slot_ms = 1_000 * timing.slot_s
    rules = (
        (
            _NAME.fullmatch(genesis.name),
            "a network's name must be 1 to 32 characters from a–z, 0–9 and hyphen, and must not start with a hyphen",
        ),
        (genesis.founders, "a network needs a founder: the first one is the fallback proposer"),
        (len(set(genesis.founders)) == len(genesis.founders), "a founder is listed twice"),
        (genesis.carrier is Carrier.TOR or devnet, "only a devnet may use loopback: it provides no anonymity"),
        (
            timing.rank_ms >= RANK_MS_MIN or devnet,
            (
                f"T (rank_ms) is {timing.rank_ms} ms, but must be {RANK_MS_MIN} ms or more on a network over Tor: "
                "use longer slots or a higher rank_ms, or --mode devnet"
            ),
        ),
        (6 * timing.rank_ms < timing.vote_ms, "six times T (rank_ms) must be below vote_ms"),
        (3 * timing.vote_ms < 2 * slot_ms, "vote_ms must be below two thirds of a slot"),
        (timing.era_hours <= timing.month_hours, "an era must not be longer than a payout period"),
    )
    for holds, rule in rules:
        if not holds:
            raise MalformedError(rule)


def check_address(address: str, carrier: Carrier) -> None:
    """Raise MalformedError if a node's address does not match the network's transport, since it could bypass Tor."""
    if carrier is Carrier.LOOPBACK:
        match = _LOOPBACK.fullmatch(address)
        if match is None or int(match[1]) > 65_535:
            raise MalformedError(f"{address} is not a loopback address: write it as /ip4/127.0.0.1/tcp/4001")
        return
    match = _ONION.fullmatch(address)
    if match is None or int(match[2]) > 65_535:
        raise MalformedError(
            f"{address} is not an onion address: write it as /onion3/ADDRESS:PORT, ADDRESS without .onion"
        )
    if not is_onion(match[1]):
        raise MalformedError(f"the onion address {match[1]} is mistyped: its checksum does not match")


def is_onion(name: str) -> bool:
    """Return whether 56 base32 characters are a v3 onion address with a valid checksum (rend-spec-v3 §6)."""
    raw = b32decode(name.upper())
    key = raw[:32]
    checksum = raw[32:34]
    version = raw[34:]
    return version == b"\x03" and hashlib.sha3_256(b".onion checksum" + key + version).digest()[:2] == checksum


def write_file(signed: Signed, comments: Sequence[str]) -> str:
    """Return the text of a network file, with the given comment lines."""
    body = b32encode(pack(signed)).decode().rstrip("=")
    lines = [body[at : at + 64] for at in range(0, len(body), 64)]
    header = _HEADERS[_read(signed.body).version - 1]
    return "\n".join([header, *(f"# {comment}" for comment in comments), *lines, ""])


def read_file(text: str) -> Signed:
    """Parse the text of a network file or its QR code, without verifying the signature. Raises MalformedError."""
    if len(text) > FILE_BYTES_MAX:
        raise MalformedError(f"a network file has {FILE_BYTES_MAX} bytes at most")
    # Accept text copied from an email: quoted, surrounded by other text, and with comments wrapped over two lines.
    rows = [row.replace("\u00a0", " ").encode("ascii", "ignore").decode().strip("> \t") for row in text.splitlines()]
    start = next((at for at, row in enumerate(rows) if row in _HEADERS), None)
    if start is None and has_prefix(QR_PREFIX, text):
        return unpack(Signed, decode_code(QR_PREFIX, text, FILE_BYTES_MAX))
    if start is None and any(re.fullmatch("lucid-network [0-9]+", row) for row in rows):
        raise MalformedError("its first line names a version that needs a later release of Lucid")
    if start is None:
        raise MalformedError(f"its first line is not “{'” or “'.join(_HEADERS)}”")
    groups = groupby(filter(None, rows[start + 1 :]), key=lambda row: _LETTERS.fullmatch(row) is not None)
    runs = ("".join(run) for is_base32, run in groups if is_base32)
    return unpack(Signed, decode_base32(max(runs, key=len, default="").lower()))


def qr_text(signed: Signed) -> str:
    """Return the text of the network file's QR code."""
    return QR_PREFIX + b32encode(pack(signed)).decode().rstrip("=")
