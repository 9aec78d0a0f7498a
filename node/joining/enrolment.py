"""Making a data directory a member of a network.

A member changes its network through node/moving. `network create` joins provisionally, because scripts follow it with
`network join`, for that network or for another. The marker HOME/network.provisional lets one later join succeed: always
for the same file, and for another one as long as nobody else has joined.
"""

from dataclasses import dataclass
from typing import Final

from consensus.history.trusted_block import TrustedBlock
from node.exits import UsageError, explain_os_errors
from node.home.data_directory import Home
from node.joining.sync.trusted_block import read_trusted_block, write_trusted_block
from node.net.contacts import CONTACTS, MemberContact, read_contacts, with_invited, write_contacts
from node.network_spec.credit_limit import explain_offer
from node.network_spec.description import text_of
from node.network_spec.membership import carrier_of, former_network_file, joined_network, network_of, save_network_file
from node.network_spec.network_file import NetworkTerms, newer
from node.network_spec.stage_revisions import check_keeps_stages
from node.network_spec.storage_terms import explain_storage
from pipeline import durable
from pipeline.proofs.manifest import Signed

FINISH_MOVE: Final = "start the node, or run the same `lucid-node network move` again"


@dataclass(frozen=True, slots=True)
class FetchedNetwork:
    """A verified network file and, if it came through an invitation, the addresses of members and a final block."""

    signed: Signed
    terms: NetworkTerms
    members: tuple[MemberContact, ...] = ()
    final: TrustedBlock | None = None

    @property
    def text(self) -> str:
        """The content of the network file."""
        return text_of(self.signed, self.terms)


def join_network(
    home: Home, network: FetchedNetwork, replicas_gb: int | None = None, *, provisional: bool = False
) -> None:
    """Join a network. Without `replicas_gb`, the configured offer of disk space stays. Raises CommandError."""
    check_can_join(home, network.terms)
    if replicas_gb is not None:
        home.write_settings({"replicas_gb": replicas_gb})
    enrol(home, network.terms, network.text, provisional=provisional)
    remember_invitation(home, network)


def check_can_join(home: Home, terms: NetworkTerms) -> None:
    """Raise UsageError or UnavailableError unless the data directory can join this network."""
    carrier_of(home, terms)
    if home.next_network.exists():
        raise UsageError(f"{home.path} is moving: {FINISH_MOVE}")
    if not home.network.exists() and not needs_move(home, terms):
        return
    held = joined_network(home) if home.provisional.exists() else None
    if held is None or needs_move(home, terms) or (held != terms and _was_used(home)):
        raise UsageError(
            f"{home.path} has joined a network already: take its recordings to another with "
            "`lucid-node network move FILE`, or use another data directory with --home"
        )


def needs_move(home: Home, terms: NetworkTerms) -> bool:
    """Return whether joining takes a move: back into a former network, or out of one that only its founder used."""
    is_return = former_network_file(home.former_networks, terms.network).exists()
    if not home.network.exists():
        return is_return
    if not home.provisional.exists():
        return False
    known = CONTACTS.read_strictly(home.contacts)  # a damaged file does not show that there are no other members
    if known is not None and known.contacts:
        return False
    return network_of(home) != terms.network and (is_return or home.store.exists() or _was_used(home))


def _was_used(home: Home) -> bool:
    return home.contacts.exists() or bool(home.journals.directories())


def describe_joining(terms: NetworkTerms, offered_gb: int) -> list[str]:
    """Return what changes for the recordings of a node that joins a network, and what its offer can earn."""
    return [
        f"The members of {terms.genesis.name} get encrypted copies of all your recordings, including earlier ones.",
        "They see when you record and how much. Earlier sessions without an anchor get a late one.",
        "Timestamps and backups continue. `share` invites members, and needs --link for a browser link.",
        *explain_storage(terms),
        *explain_offer(offered_gb),
    ]


def enrol(home: Home, terms: NetworkTerms, text: str, *, provisional: bool = False) -> None:
    """Store a network file after `check_can_join` has passed. Raises UsageError or UnavailableError."""
    held = joined_network(home) if home.provisional.exists() else None
    if provisional:
        durable.touch(home.provisional)  # first, so that a power cut cannot make the membership final
    if held is None or not newer(held, terms):
        if held is not None and held.network == terms.network:
            check_keeps_stages(held, terms, "this file")
        save_network_file(home, text, first=held is None)
    if not provisional:
        durable.remove(home.provisional)


def remember_invitation(home: Home, network: FetchedNetwork) -> None:
    """Leave an invitation's final block and addresses for the daemon. Raises UnavailableError."""
    remember_final_block(home, network)
    remember_members(home, network.members)


def remember_final_block(home: Home, network: FetchedNetwork) -> None:
    """Trust an invitation's block, unless this node has followed the chain itself. Raises UnavailableError."""
    trusted = read_trusted_block(home, network.terms.network)
    if network.final is not None and (trusted is None or not trusted.voters):
        with explain_os_errors(f"{home.trusted_block} cannot be written"):
            write_trusted_block(home, network.terms.network, network.final)


def remember_members(home: Home, members: tuple[MemberContact, ...]) -> None:
    """Leave the addresses from an invitation for the daemon, which may be running. Raises UnavailableError."""
    if not members:
        return
    with explain_os_errors(f"{home.invited} cannot be written"):
        write_contacts(home.invited, with_invited(read_contacts(home.invited), members))
