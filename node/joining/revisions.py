"""Signing and installing later revisions of a network file."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

from consensus.params import RULES_3
from consensus.signing import KeyPair
from consensus.time_units import DAY_MS
from node.alerts.passed_files import REVISION, PassedFile, note_passed
from node.exits import UsageError
from node.files.output_files import output
from node.home.data_directory import Home
from node.home.peer_names import ID_DIGITS
from node.joining.enrolment import FetchedNetwork, remember_invitation
from node.network_spec.membership import joined_network, load, save_network_file, sign_terms
from node.network_spec.network_file import (
    BootstrapNode,
    NetworkTerms,
    combine,
    newer,
    stages_of,
    unamended,
    with_amendment,
)
from node.network_spec.stage_revisions import check_keeps_stages
from node.network_spec.timeline import era_start
from node.text.console import format_time, shell_word
from pipeline.clock import wall_ms

if TYPE_CHECKING:
    from node.network_spec.adoption import StoredChain

_REMINDER_MS: Final = 30 * DAY_MS
_BY_VOTERS: Final = "a voter proposes new ones with `lucid-node network upgrade --bootstrap NODE@MULTIADDR`"


def next_revision(
    home: Home, terms: NetworkTerms, name: str, bootstrap: tuple[BootstrapNode, ...] = ()
) -> NetworkTerms:
    """Return the revision after the file `name` and this node's, with any new bootstrap nodes. Raises UsageError."""
    _check_revisable(home, terms, name)
    held = joined_network(home)
    known = (terms, held) if held is not None and held.network == terms.network else (terms,)
    if bootstrap and any(one.amendment and one.amendment.bootstrap for one in known):
        raise UsageError(f"the voters have chosen the bootstrap nodes, so only they can change them: {_BY_VOTERS}")
    newest = max(known, key=lambda revision: revision.sequence)
    return replace(newest, sequence=newest.sequence + 1, issued=wall_ms(), bootstrap=bootstrap or newest.bootstrap)


def write_revision(terms: NetworkTerms, out: Path, unlock_identity: Callable[[], KeyPair]) -> FetchedNetwork:
    """Sign a revision as the network's author, and write it to a new file. Raises CommandError."""
    with output(out, mode=0o644) as file:
        identity = unlock_identity()
        if identity.public != terms.genesis.author:
            raise UsageError(
                f"only the node that created {terms.genesis.name}, {terms.genesis.author.hex()[:ID_DIGITS]}, can "
                f"revise its network file, and this is node {identity.public.hex()[:ID_DIGITS]}: ask its operator, or "
                "use `lucid-node network invite` to give someone the members' current addresses. "
                f"To change the bootstrap nodes without it, {_BY_VOTERS}"
            )
        revision = FetchedNetwork(sign_terms(terms, identity), terms)
        file.write(revision.text.encode())
    return revision


def install_own_revision(home: Home, revision: FetchedNetwork, name: str) -> bool:
    """Install what this node has just signed, so that its next change builds on it, and return whether it did.

    A revision that changes more than the bootstrap nodes waits for `network update`, because payout accounts, for
    example, cannot be taken back. `status` reminds the owner of it. Raises CommandError.
    """
    held, terms = joined_network(home), revision.terms
    if held is None:
        return False
    expected = replace(held, sequence=terms.sequence, issued=terms.issued, bootstrap=terms.bootstrap)
    if unamended(terms) != unamended(expected):
        now = wall_ms()
        note = PassedFile(file=name, group="network", signers=[], missing=[], noted=now, expires=now + _REMINDER_MS)
        note_passed(home, REVISION, note)
        return False
    install_revision(home, FetchedNetwork(*with_amendment(revision.signed, held)), name)
    return True


def install_revision(home: Home, revision: FetchedNetwork, name: str) -> NetworkTerms:
    """Install the parts of a file that are newer than this node's, and return the previous terms.

    Raises CommandError.
    """
    terms = revision.terms
    if (held := joined_network(home)) is None:
        raise UsageError(f"{home.path} has not joined a network: run `lucid-node network join {shell_word(name)}`")
    if terms.network != held.network:
        raise UsageError(
            f"{name} belongs to another network, {terms.network.hex()[:ID_DIGITS]}: "
            "`lucid-node network move` takes this node there"
        )
    remember_invitation(home, revision)
    if terms == held:
        return held
    if not newer(terms, held):
        if unamended(terms) == unamended(held) and terms.amendment == held.amendment:
            return held  # another quorum has signed the same amendment
        amended = f" with the voters' amendment {held.amendment.sequence}" if held.amendment else ""
        raise UsageError(
            f"{name} is not newer than this node's network file (sequence {held.sequence}{amended}): "
            "nothing was changed"
        )
    save_network_file(home, merge_revision(home, held, revision, name).text, first=False)
    return held


def merge_revision(home: Home, held: NetworkTerms, revision: FetchedNetwork, name: str) -> FetchedNetwork:
    """Return this node's file with the newer parts of a revision. Raise CommandError if it must not be installed."""
    combined = FetchedNetwork(*combine([load(home.network)[0], revision.signed]))
    check_keeps_stages(held, combined.terms, name)
    if combined.terms.amendment != held.amendment:
        with stored_chain(home) as chain:
            is_current = chain.has_current_quorum(held, combined.terms)
        if not is_current:
            combined = FetchedNetwork(*with_amendment(combined.signed, held))  # it must not hold up the payouts
        if combined.terms == held:
            raise UsageError(
                f"the signers of {name} are not a quorum of the current voters: "
                f"ask the voters to sign again with `{_repeat_command(revision.terms)}`; nothing was changed"
            )
    check_adoption(home, held, combined.terms, name)
    check_storage(held, combined.terms, name)
    return combined


def check_adoption(home: Home, held: NetworkTerms, terms: NetworkTerms, name: str) -> None:
    """Raise UsageError if a revision drops an adoption of new rules, or sets a date that the chain rules out."""
    if terms.adoptions == held.adoptions:
        return
    if terms.newest_rules < held.newest_rules:
        raise UsageError(
            f"{name} omits the upgrade to rules {held.newest_rules} that this node's file announces: "
            "ask its author to revise the newest file; nothing was changed"
        )
    with stored_chain(home) as chain:
        followed = chain.followed_terms(held)
        changes = set(followed.adoptions) ^ set(terms.adoptions)
        first = min(changes, key=lambda change: (change.era, -change.rules), default=None)
        if first is None or not chain.has_passed(followed, first.era):
            return
    if first in followed.adoptions:
        problem = f"moves the upgrade to rules {first.rules}, which has already taken effect"
        remedy = f"if a member has installed it, confirm the true date with `{_repeat_command(followed)}`"
    else:
        when = format_time(era_start(terms, first.era))
        problem = f"adopts rules {first.rules} at {when}, but the voters have continued under earlier rules since then"
        remedy = f"ask the founder or the voters to set a new date with `{upgrade_command(terms)}`"
    raise UsageError(f"{name} {problem}: {remedy}; nothing was changed")


def check_storage(held: NetworkTerms, terms: NetworkTerms, name: str, epoch: int = 0) -> None:
    """Raise UsageError if a file drops the storage terms, or cuts short a lease that was renewed by `epoch`.

    Only a signer passes the current epoch, because a member may install the file at any later time.
    """
    if held.stated_storage and not terms.stated_storage:
        problem = "omits the number of copies and the lease that this node's file states"
    elif terms.storage_terms.shortens(held.storage_terms, epoch):
        problem = "is out of date, and would let leases lapse too early"
    else:
        return
    raise UsageError(
        f"{name} {problem}: ask the founder or a voter that has this node's network file to set the terms again "
        "with `lucid-node network upgrade --copies COUNT --lease TIME`; nothing was changed"
    )


def upgrade_command(terms: NetworkTerms) -> str:
    """Return the command that proposes the newest rules of these terms, on a node that may not have them."""
    return "lucid-node network upgrade --rules 4" if terms.rules_4_era else "lucid-node network upgrade"


def _repeat_command(terms: NetworkTerms) -> str:
    """Return the command with which a voter proposes the same terms again."""
    if terms.amendment and terms.amendment.storage and terms.adoption is None:
        return "lucid-node network upgrade --copies COUNT --lease TIME"
    if terms.adoption is None:
        return "lucid-node network upgrade --bootstrap NODE@MULTIADDR"
    if terms.adoption.rules < RULES_3:
        return "lucid-node network upgrade"
    return f"{upgrade_command(terms)} --era {terms.adoption.era}"


def _check_revisable(home: Home, terms: NetworkTerms, name: str) -> None:
    """Raise UsageError if a revision of this file would lose an upgrade or a payout stage that this node has."""
    held = joined_network(home)
    if held is None or held.network != terms.network or newer(unamended(terms), held):
        return
    if unamended(held).adoptions != unamended(terms).adoptions:
        raise UsageError(f"{name} predates the upgrade of the rules: revise {shell_word(home.network)} instead")
    if held.storage != terms.storage:
        raise UsageError(f"{name} predates a change of the storage terms: revise {shell_word(home.network)} instead")
    if len(stages_of(held)) > max(1, len(stages_of(terms))):
        raise UsageError(f"{name} predates a change of the payouts: revise {shell_word(home.network)} instead")


@contextmanager
def stored_chain(home: Home) -> Iterator["StoredChain"]:
    """Open a node's chain for reading, whether or not its daemon is running."""
    # imported here because they load the consensus and the store, which most commands do not need
    from node.network_spec.adoption import StoredChain
    from node.sessions.read_home import open_for_reading
    from node.store.reading import has_store

    if not has_store(home.store):
        yield StoredChain({}, lambda _table, _key: None)
        return
    with open_for_reading(home.records) as reader:
        yield StoredChain({("branches", key): row for key, row in reader.scan("branches")}, reader.get)
