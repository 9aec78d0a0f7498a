"""Making a data directory a member of a network.

Membership is permanent, with one exception. `network create` joins provisionally, because scripts follow it with
`network join`, for that network or for another. The marker HOME/network.provisional lets one later join succeed: always
for the same file, and for another one as long as the network has not been used.
"""

from dataclasses import dataclass

from node.exits import UsageError, explain_os_errors
from node.home.data_directory import Home
from node.net.contacts import MemberContact, read_contacts, with_invited, write_contacts
from node.network_spec.description import text_of
from node.network_spec.membership import carrier_of, joined_network, save_network_file
from node.network_spec.network_file import NetworkTerms, newer
from node.network_spec.stage_revisions import check_keeps_stages
from pipeline.proofs.manifest import Signed


@dataclass(frozen=True, slots=True)
class FetchedNetwork:
    """A verified network file and, if it came through an invitation, the addresses of members."""

    signed: Signed
    terms: NetworkTerms
    members: tuple[MemberContact, ...] = ()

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
    remember_members(home, network.members)


def check_can_join(home: Home, terms: NetworkTerms) -> None:
    """Raise UsageError or UnavailableError unless the data directory can join this network."""
    carrier_of(home, terms)
    if not home.network.exists():
        return
    held = joined_network(home) if home.provisional.exists() else None
    if held is None or (held != terms and _was_used(home, held)):
        raise UsageError(f"{home.path} has joined a network already: use another data directory with --home")


def _was_used(home: Home, terms: NetworkTerms) -> bool:
    """Return whether a daemon has run on this network, or a session may belong to it."""
    from node.sessions import records  # `init` imports this module, and does not need the record store
    from node.store.reading import has_store, read_only

    if home.contacts.exists() or home.journals.directories():
        return True
    if not has_store(home.store):
        return False
    with read_only(home.store) as reader:
        stored = (records.load(reader, session) for session in records.sessions(reader))
        return any(session is not None and session.opening.network == terms.network for session in stored)


def enrol(home: Home, terms: NetworkTerms, text: str, *, provisional: bool = False) -> None:
    """Store a network file after `check_can_join` has passed. Raises UsageError or UnavailableError."""
    held = joined_network(home) if home.provisional.exists() else None
    if held is None or not newer(held, terms):
        if held is not None and held.network == terms.network:
            check_keeps_stages(held, terms, "this file")
        save_network_file(home, text, first=held is None)
    if provisional:
        home.provisional.touch()
    else:
        home.provisional.unlink(missing_ok=True)


def remember_members(home: Home, members: tuple[MemberContact, ...]) -> None:
    """Leave the addresses from an invitation for the daemon, which may be running. Raises UnavailableError."""
    if not members:
        return
    with explain_os_errors(f"{home.invited} cannot be written"):
        write_contacts(home.invited, with_invited(read_contacts(home.invited), members))
