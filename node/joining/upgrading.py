"""Upgrading a network's rules or storage terms: by its founder's revision, or by its voters' amendment.

    first voter ── proposal ──→ next voter ── … ──→ a quorum has signed ── network file ──→ every member

A proposal is a network file whose amendment has too few signatures.

Source: docs/internals/protocol.md, "Versions of the rules".
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from consensus.encoding import MalformedError
from consensus.ids import NodeId
from consensus.params import RULES_3, RULES_4
from consensus.replicas.terms import StorageTerms
from consensus.signing import KeyPair
from node.alerts.passed_files import UPGRADE, PassedFile, note_passed
from node.exits import CheckFailedError, UnavailableError, UsageError
from node.files.input_files import read_input
from node.files.output_files import output
from node.home.data_directory import Home
from node.home.peer_names import ID_DIGITS
from node.joining.enrolment import FetchedNetwork
from node.joining.revisions import check_adoption, check_storage, install_revision, stored_chain, upgrade_command
from node.network_spec import network_file
from node.network_spec.membership import joined_network, load, sign_terms
from node.network_spec.network_file import Adoption, Amendment, BootstrapNode, NetworkTerms, VoterSignature
from node.network_spec.storage_terms import NO_CHOICE, StorageChoice
from node.network_spec.timeline import calendar_of, era_start
from node.text.console import format_time
from node.text.value_parsers import decode_text
from pipeline.clock import wall_ms

NOTICE_ERAS: Final = 2
"""The default adoption is this many eras after the current one, so members have at least one whole era to prepare."""
NOTICE_ERAS_MAX: Final = 520
"""The latest adoption, in eras from now: ten years on mainnet. A later one is a typing error."""


@dataclass(frozen=True, slots=True)
class UpgradeRequest:
    """The rules to adopt, their first era unless it is the default, and any new bootstrap nodes or storage terms."""

    rules: int | None = None
    """By default rules 3, or newer ones that the network has announced. Rules 4 exclude release 0.7.0."""
    era: int | None = None
    bootstrap: tuple[BootstrapNode, ...] = ()
    storage: StorageChoice = NO_CHOICE


@dataclass(frozen=True, slots=True)
class UpgradePlan:
    """An upgrade with this node's signature, which exists only in memory so far."""

    held: NetworkTerms
    file: FetchedNetwork
    missing: tuple[NodeId, ...] = ()
    """The voters that have not signed, as long as more signatures are needed."""

    @property
    def terms(self) -> NetworkTerms:
        """The terms after the upgrade. They equal `held` if that announces the same already."""
        return self.file.terms


def plan_upgrade(home: Home, unlock_identity: Callable[[], KeyPair], request: UpgradeRequest) -> UpgradePlan:
    """Prepare the founder's revision or a voter's proposal, without changing anything. Raises CommandError."""
    held = _held_terms(home)
    rules = request.rules or max(RULES_3, held.newest_rules)
    adoptions = _choose_adoptions(home, held, rules, request)
    storage = _choose_storage(held, request.storage)
    identity = unlock_identity()
    is_founder = identity.public == held.genesis.author and held.amendment is None
    # With --era, the current voters confirm a date for members who have refused or replaced it.
    if adoptions == held.adoptions and not (request.bootstrap or storage) and (is_founder or request.era is None):
        return UpgradePlan(held, FetchedNetwork(*load(home.network)))
    if is_founder:
        bootstrap = request.bootstrap or held.bootstrap
        terms = replace(
            held, sequence=held.sequence + 1, issued=wall_ms(), bootstrap=bootstrap, storage=storage or held.storage
        )
        terms = network_file.with_adoptions(terms, adoptions)
        return UpgradePlan(held, FetchedNetwork(sign_terms(terms, identity), terms))
    if rules < RULES_3:
        raise CheckFailedError("only the founder can sign an upgrade to rules 2: leave out --rules")
    amendment = _next_amendment(home, held, _current_voters(home, held, identity))
    amendment = replace(
        amendment, bootstrap=request.bootstrap or amendment.bootstrap, storage=storage or amendment.storage
    )
    terms = replace(held, amendment=amendment)
    return _add_signature(home, held, network_file.with_adoptions(terms, adoptions), (), identity)


def plan_signature(home: Home, unlock_identity: Callable[[], KeyPair], files: Sequence[str]) -> UpgradePlan:
    """Merge copies of a proposal and add this voter's signature, without changing anything. Raises CommandError."""
    held = _held_terms(home)
    copies = [_read_proposal(file, held) for file in files]
    terms = replace(held, amendment=copies[0].amendment)
    if any(copy.amendment != terms.amendment for copy in copies):
        raise UsageError("these files are different proposals: agree on one, and sign only that")
    start_again = f"make a new proposal with `{upgrade_command(terms)}`"
    if terms.amendment != held.amendment and not network_file.newer(terms, held):
        raise UsageError(f"the voters have signed a later amendment than {files[0]}: {start_again}")
    if any(era_start(terms, era) <= wall_ms() for _, era in {*terms.adoptions} - {*held.adoptions}):
        raise UsageError(f"the date in {files[0]} has passed: {start_again}")
    check_adoption(home, held, terms, files[0])
    check_storage(held, terms, files[0], calendar_of(held).epoch(wall_ms()))
    identity = unlock_identity()
    assert terms.amendment is not None, "_read_proposal has checked it"
    if _current_voters(home, held, identity) != network_file.voters_of(held.genesis, terms.amendment.proof).nodes:
        raise CheckFailedError(
            f"{files[0]} names other voters than this node's chain: if this node is up to date, {start_again}"
        )
    return _add_signature(home, held, terms, [one for copy in copies for one in copy.signatures], identity)


def apply_upgrade(home: Home, plan: UpgradePlan, out: str | Path | None = None) -> Path:
    """Write the file for the others, and install it unless it needs more signatures. Raises CommandError."""
    path = Path(out or _file_name(plan))
    with output(path, mode=0o644) as file:
        file.write(plan.file.text.encode())
    if not plan.missing:
        install_revision(home, plan.file, str(path))
    else:
        terms, now = plan.terms, wall_ms()
        dates = [era_start(terms, era) for _, era in {*terms.adoptions} - {*plan.held.adoptions}]
        # A proposal without a date does not expire, but the reminder ends after the usual notice.
        expires = min(dates, default=era_start(terms, calendar_of(terms).era(now) + NOTICE_ERAS))
        passed = PassedFile(file=str(path), group="network", signers=[], missing=[], noted=now, expires=expires)
        note_passed(home, UPGRADE, passed)
    return path


def _file_name(plan: UpgradePlan) -> str:
    terms = plan.terms
    if terms.amendment is None:
        return f"{terms.genesis.name}-{terms.sequence}.network"
    stem = f"{terms.genesis.name}-{network_file.amendment_id(terms).hex()[:6]}"
    return f"{stem}-{len(terms.signatures)}.proposal" if plan.missing else f"{stem}.network"


def _held_terms(home: Home) -> NetworkTerms:
    home.check()
    if (held := joined_network(home)) is None:
        raise UsageError(f"{home.path} has not joined a network: run this on the founder's node or on a voter")
    return held


def _choose_adoptions(home: Home, held: NetworkTerms, rules: int, request: UpgradeRequest) -> tuple[Adoption, ...]:
    """Return the dates of the rules after an upgrade, keeping those that the chain has settled. Raises CommandError."""
    name = held.genesis.name
    if rules < held.newest_rules:
        raise CheckFailedError(f"{name} follows or has announced rules {held.newest_rules}: leave out --rules")
    with stored_chain(home) as chain:
        followed = chain.followed_terms(held)
        settled = tuple(adoption for adoption in followed.adoptions if chain.has_passed(followed, adoption.era))
    current = max(settled, default=Adoption(held.genesis.rules, 0))
    if current.rules == rules:
        if (request.era is None and (request.bootstrap or request.storage != NO_CHOICE)) or (
            settled and request.era == current.era
        ):
            return settled
        since = f"since {format_time(era_start(held, current.era))}" if settled else "from its start"
        newer = "" if rules == RULES_4 else f"adopt rules {RULES_4} with --rules {RULES_4}, or "
        raise CheckFailedError(
            f"{name} has followed rules {current.rules} {since}: there is nothing to upgrade, "
            f"unless you {newer}change its storage terms with --copies or --lease"
        )
    era = _choose_era(request.era, held, rules)
    # Members may rely on an earlier date that was announced for older rules alone.
    moved = dict(held.adoptions).get(rules)
    kept = {older: at for older, at in followed.adoptions if older < rules and at != moved}
    pending = range(current.rules + 1, rules + 1)
    return (*settled, *(Adoption(version, min(era, kept.get(version, era))) for version in pending))


def _choose_storage(held: NetworkTerms, choice: StorageChoice) -> StorageTerms | None:
    """Return the storage terms to sign, if any. A new lease gives the same notice as new rules."""
    calendar = calendar_of(held)
    start = (calendar.era(wall_ms()) + NOTICE_ERAS) * calendar.era_hours
    storage = choice.apply(held.storage_terms, held.genesis, start)
    # Stated terms can be signed again, for members who have refused or replaced them.
    is_needed = choice != NO_CHOICE if held.stated_storage else storage != held.storage_terms
    return storage if is_needed else None


def _choose_era(wanted: int | None, held: NetworkTerms, rules: int) -> int:
    """Return the requested era, else one that is already announced, else the default. Raise UsageError."""
    current = calendar_of(held).era(wall_ms())
    if wanted is None:
        # Members need the full notice to install a release with rules 4, whatever date older rules have.
        announced = held.adoption if rules < RULES_4 or held.newest_rules == RULES_4 else None
        return announced.era if announced and announced.era > current else current + NOTICE_ERAS
    if not current < wanted <= current + NOTICE_ERAS_MAX:
        problem = "has already begun" if wanted <= current else "is too far away"
        raise UsageError(
            f"era {wanted} {problem}: choose one from {current + 1}, which begins at "
            f"{format_time(era_start(held, current + 1))}, to {current + NOTICE_ERAS_MAX}"
        )
    return wanted


def _current_voters(home: Home, held: NetworkTerms, identity: KeyPair) -> set[NodeId]:
    """Return the voters on this node's chain. Raises CheckFailedError unless this node is one of them."""
    with stored_chain(home) as chain:
        latest = chain.latest_checkpoint(held)
    if identity.public not in latest.key_of.keys() - latest.expelled.keys():
        founder = "" if held.amendment else f"the founder, {held.genesis.author.hex()[:ID_DIGITS]}, or "
        raise CheckFailedError(
            f"only {founder}a quorum of the voters can sign the upgrade, and this node is not a voter: "
            "`lucid-node network members` lists whom to ask"
        )
    return set(latest.key_of)


def _next_amendment(home: Home, held: NetworkTerms, voters: set[NodeId]) -> Amendment:
    """Return an amendment that proves the current voters and outranks the installed one. Raises CommandError."""
    try:
        with stored_chain(home) as chain:
            proof = chain.voter_proof() or b""
        proven = network_file.voters_of(held.genesis, proof) if proof else None
    except MalformedError as error:
        raise CheckFailedError(f"this node's history of voters is damaged ({error}): ask another voter") from error
    previous = held.amendment or Amendment(0, b"", 0, 0, 0, ())
    if proven is None or proven.nodes != voters or proven.epoch < previous.epoch:
        raise UnavailableError(
            "this node cannot prove yet who the current voters are: keep it running until `lucid-node status` shows "
            "a new final checkpoint, or ask another voter"
        )
    if len(proof) > network_file.VOTER_PROOF_BYTES_MAX:
        raise CheckFailedError("the history of voters is too long for a network file: move to a new network")
    sequence = min(previous.sequence + 1, network_file.LAST_SEQUENCE)
    return replace(previous, epoch=proven.epoch, proof=proof, sequence=sequence)


def _read_proposal(file: str, held: NetworkTerms) -> NetworkTerms:
    data = read_input(Path(file), network_file.FILE_BYTES_MAX, "proposal")
    try:
        terms = network_file.open_proposal(network_file.read_file(decode_text(data)))
    except (MalformedError, ValueError) as error:
        raise UsageError(f"{file} is not a valid proposal ({error}): ask its sender for a new copy") from error
    if terms.network != held.network or terms.amendment is None:
        raise UsageError(f"{file} is not a proposal by this network's voters: check that it is the right file")
    if calendar_of(held).starts(terms.amendment.epoch) > wall_ms():  # no later amendment could outrank it
        raise UsageError(f"{file} claims a final checkpoint in the future: check this machine's clock")
    return terms


def _add_signature(
    home: Home, held: NetworkTerms, terms: NetworkTerms, others: Sequence[VoterSignature], identity: KeyPair
) -> UpgradePlan:
    signature = identity.sign(network_file.AMENDMENT_DOMAIN, terms.network, network_file.amendment_id(terms))
    by_voter = {one.voter: one for one in (*others, VoterSignature(NodeId(identity.public), signature))}
    terms = replace(terms, signatures=tuple(by_voter[voter] for voter in sorted(by_voter)))
    try:
        file = FetchedNetwork(*network_file.with_amendment(load(home.network)[0], terms))
        network_file.open_proposal(file.signed)
    except MalformedError as error:
        raise UsageError(f"invalid network specification: {error}") from error
    with stored_chain(home) as chain:
        if chain.has_current_quorum(held, terms):
            return UpgradePlan(held, file)
        return UpgradePlan(held, file, tuple(sorted(chain.latest_checkpoint(held).key_of.keys() - by_voter.keys())))
