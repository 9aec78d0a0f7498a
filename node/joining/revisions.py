"""Signing and installing later revisions of a network file, including the upgrade to consensus rules 2."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

from consensus.ids import Millis
from consensus.params import RULES_1
from consensus.signing import KeyPair
from node.console import format_time, shell_word
from node.exits import CheckFailedError, UsageError
from node.files.output_files import output
from node.home.data_directory import Home
from node.home.peer_names import ID_DIGITS
from node.joining.enrolment import FetchedNetwork, remember_members
from node.network_spec.membership import joined_network, save_network_file, sign_terms
from node.network_spec.network_file import BootstrapNode, NetworkTerms, newer, stages_of
from node.network_spec.stage_revisions import check_keeps_stages
from node.network_spec.timeline import calendar_of, era_start
from pipeline.clock import wall_ms

if TYPE_CHECKING:
    from node.network_spec.adoption import StoredChain

NOTICE_ERAS: Final = 2
"""The default adoption is this many eras after the current one, so members have at least one whole era to prepare."""
NOTICE_ERAS_MAX: Final = 520
"""The latest adoption, in eras from now: ten years on mainnet. A later one is a typing error."""


def next_revision(
    home: Home, terms: NetworkTerms, name: str, bootstrap: tuple[BootstrapNode, ...] = ()
) -> NetworkTerms:
    """Return the revision that follows the file `name`, with new bootstrap nodes if any. Raises UsageError."""
    _check_revisable(home, terms, name)
    now = wall_ms()
    return replace(terms, sequence=terms.sequence + 1, issued=now, bootstrap=bootstrap or terms.bootstrap)


def write_revision(terms: NetworkTerms, out: Path, unlock_identity: Callable[[], KeyPair]) -> FetchedNetwork:
    """Sign a revision as the network's author, and write it to a new file. Raises CommandError."""
    with output(out, mode=0o644) as file:
        identity = unlock_identity()
        if identity.public != terms.genesis.author:
            raise UsageError(
                f"only the node that created {terms.genesis.name}, {terms.genesis.author.hex()[:ID_DIGITS]}, can "
                f"revise its network file, and this is node {identity.public.hex()[:ID_DIGITS]}: ask its operator, or "
                "use `lucid-node network invite` to give someone the members' current addresses"
            )
        revision = FetchedNetwork(sign_terms(terms, identity), terms)
        file.write(revision.text.encode())
    return revision


def install_revision(home: Home, revision: FetchedNetwork, name: str) -> NetworkTerms:
    """Install a newer revision of the joined network's file, and return the previous one. Raises CommandError."""
    terms = revision.terms
    if (held := joined_network(home)) is None:
        raise UsageError(f"{home.path} has not joined a network: run `lucid-node network join {shell_word(name)}`")
    if terms.network != held.network:
        raise UsageError(
            f"{name} belongs to another network, {terms.network.hex()[:ID_DIGITS]}: "
            "a data directory cannot change its network"
        )
    remember_members(home, revision.members)
    if terms == held:
        return held
    if not newer(terms, held):
        raise UsageError(
            f"{name} is not newer than this node's network file (sequence {held.sequence}): nothing was changed"
        )
    check_keeps_stages(held, terms, name)
    _check_adoption(home, held, terms, name)
    save_network_file(home, revision.text, first=False)
    return held


@dataclass(frozen=True, slots=True)
class UpgradePlan:
    """The revision that adopts rules 2. It equals `held` if that announces the same era already."""

    held: NetworkTerms
    terms: NetworkTerms
    founder: KeyPair


def plan_upgrade(home: Home, unlock_identity: Callable[[], KeyPair], era: int | None = None) -> UpgradePlan:
    """Prepare the joined network's upgrade to rules 2, without changing anything. Raises CommandError."""
    home.check()
    held = joined_network(home)
    if held is None:
        raise UsageError(f"{home.path} has not joined a network: run this on the node that created the network")
    if held.genesis.rules != RULES_1:
        raise CheckFailedError(f"{held.genesis.name} has followed rules 2 from its start: there is nothing to upgrade")
    identity = unlock_identity()
    if identity.public != held.genesis.author:
        raise CheckFailedError(
            f"only the founder, {held.genesis.author.hex()[:ID_DIGITS]}, can sign the upgrade: ask its operator to "
            "run this command. If the founder's keys are lost, create a new network"
        )
    now = wall_ms()
    if _is_fixed(home, held, held.adoption_era):
        when = format_time(era_start(held, held.adoption_era))
        raise CheckFailedError(f"{held.genesis.name} adopted rules 2 at {when}: there is nothing to upgrade")
    era = _choose_era(era, held, now)
    terms = (
        held if era == held.adoption_era else replace(held, sequence=held.sequence + 1, issued=now, adoption_era=era)
    )
    return UpgradePlan(held, terms, identity)


def apply_upgrade(home: Home, plan: UpgradePlan, out: str | Path | None = None) -> Path:
    """Sign and install an upgrade, and return the file for the other members. Raises CommandError."""
    file = Path(out or f"{plan.terms.genesis.name}-{plan.terms.sequence}.network")
    save_network_file(home, write_revision(plan.terms, file, lambda: plan.founder).text, first=False)
    return file


def _choose_era(wanted: int | None, held: NetworkTerms, now: Millis) -> int:
    """Return the requested era, else one that is already announced, else the default. Raise UsageError."""
    current = calendar_of(held).era(now)
    if wanted is None:
        return held.adoption_era if held.adoption_era > current else current + NOTICE_ERAS
    if not current < wanted <= current + NOTICE_ERAS_MAX:
        problem = "has already begun" if wanted <= current else "is too far away"
        raise UsageError(
            f"era {wanted} {problem}: choose one from {current + 1}, which begins at "
            f"{format_time(era_start(held, current + 1))}, to {current + NOTICE_ERAS_MAX}"
        )
    return wanted


def _check_adoption(home: Home, held: NetworkTerms, terms: NetworkTerms, name: str) -> None:
    """Raise UsageError if a revision drops the adoption of rules 2, or sets a date that the chain rules out."""
    if terms.adoption_era == held.adoption_era:
        return
    remedy = "ask its author to revise the newest file"
    if not terms.adoption_era:
        problem = "omits the upgrade to rules 2 that this node's file announces"
    elif _is_fixed(home, held, held.adoption_era):
        problem = "moves the upgrade to rules 2, which has already taken effect"
    elif _is_fixed(home, held, terms.adoption_era):
        when = format_time(era_start(terms, terms.adoption_era))
        problem = f"adopts rules 2 at {when}, but the voters have continued under rules 1 since then"
        remedy = "ask the founder to set a new date with `lucid-node network upgrade`"
    else:
        return
    raise UsageError(f"{name} {problem}: {remedy}; nothing was changed")


def _check_revisable(home: Home, terms: NetworkTerms, name: str) -> None:
    """Raise UsageError if a revision of this file would lose an upgrade or a payout stage that this node has."""
    held = joined_network(home)
    if held is None or held.network != terms.network or newer(terms, held):
        return
    if held.adoption_era != terms.adoption_era:
        raise UsageError(f"{name} predates the upgrade to rules 2: revise {shell_word(home.network)} instead")
    if len(stages_of(held)) > max(1, len(stages_of(terms))):
        raise UsageError(f"{name} predates a change of the payouts: revise {shell_word(home.network)} instead")


def _is_fixed(home: Home, held: NetworkTerms, era: int) -> bool:
    """Return whether this node's chain has settled the rules of an era.

    For the era of the held adoption, that counts only if the chain has followed the adoption.
    """
    if not era:
        return False
    with _stored_chain(home) as chain:
        followed = chain.followed_terms(held)
        return (era != held.adoption_era or followed == held) and chain.has_passed(followed, era)


@contextmanager
def _stored_chain(home: Home) -> Iterator["StoredChain"]:
    # imported here because they load the consensus and the store, which most commands do not need
    from node.network_spec.adoption import StoredChain
    from node.sessions.read_home import open_for_reading
    from node.store.reading import has_store

    if not has_store(home.store):
        yield StoredChain({}, lambda _table, _key: None)
        return
    with open_for_reading(home.records) as reader:
        yield StoredChain({("branches", key): row for key, row in reader.scan("branches")}, reader.get)
