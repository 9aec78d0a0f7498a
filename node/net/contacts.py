"""Contacts: the addresses of other members, which a node remembers until they are replaced.

A peer directory entry expires after a week, and the bootstrap nodes may be gone. Contacts let members find each other
after any absence. They come from two files, each a `ContactList`:

    HOME/contacts            written by the daemon
    HOME/contacts.invited    written by a command that received an invitation; the daemon merges and deletes it

Source: docs/reference/network.md.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Annotated, ClassVar, Final

from consensus.ids import Millis, NodeId
from consensus.records import Most, Size, pack, unpack
from consensus.time_units import HOUR_MS
from node.files.state_file import OnDamage, StateFile
from node.overlay.feeds.advert import ADDRESSES_MAX
from pipeline import durable

CONTACTS_MAX: Final = 256
"""The number of members that are remembered. Those that were connected most recently are kept."""

Addresses = Annotated[tuple[Annotated[bytes, Most(128)], ...], Most(ADDRESSES_MAX)]


@dataclass(frozen=True, slots=True)
class MemberContact:
    """A member and its binary multiaddrs."""

    VERSION: ClassVar = 1
    node: Annotated[NodeId, Size(32)]
    signed: Addresses = ()
    """The addresses in its last peer directory entry."""
    invited: Addresses = ()
    """Other addresses, learned through an invitation. Anyone could have made them up, so they replace nothing."""
    met: int = 0
    """The start of the hour in which it was last connected, in Unix ms, or 0."""

    @property
    def addresses(self) -> tuple[bytes, ...]:
        """All of its addresses, most promising first."""
        return (*self.invited[:1], *self.signed, *self.invited[1:])[:ADDRESSES_MAX]


@dataclass(frozen=True, slots=True)
class ContactList:
    """The contents of a contacts file."""

    VERSION: ClassVar = 1
    contacts: Annotated[tuple[MemberContact, ...], Most(CONTACTS_MAX)]


CONTACTS: Final = StateFile(
    "contacts", partial(unpack, ContactList), OnDamage.REBUILD, "the members' addresses must be learned again"
)
INVITED_CONTACTS: Final = replace(CONTACTS, pattern="contacts.invited")


def read_contacts(file: Path) -> tuple[MemberContact, ...]:
    """Return the contacts in a file. A missing or damaged file has none, because the peer directory refills it."""
    stored = CONTACTS.read(file)
    return () if stored is None else stored.contacts


def write_contacts(file: Path, contacts: tuple[MemberContact, ...]) -> None:
    """Replace a contacts file atomically. Raises OSError."""
    durable.replace(file, pack(ContactList(contacts)))


def with_invited(contacts: Iterable[MemberContact], invited: Iterable[MemberContact]) -> tuple[MemberContact, ...]:
    """Return the contacts with the addresses that an invitation supplied."""
    known = {contact.node: contact for contact in contacts}
    for new in invited:
        old = known.get(new.node, MemberContact(new.node))
        added = [address for address in dict.fromkeys((*new.invited, *old.invited)) if address not in old.signed]
        known[new.node] = replace(old, invited=tuple(added[:ADDRESSES_MAX]), met=max(old.met, new.met))
    return _most_recent(known.values())


def with_directory(
    contacts: Iterable[MemberContact],
    signed: Mapping[NodeId, tuple[bytes, ...]],
    connected: Iterable[NodeId],
    now: Millis,
) -> tuple[MemberContact, ...]:
    """Return the contacts, updated with the addresses in the peer directory and with the connected peers.

    A directory entry costs nothing to create, so a member that was never connected only takes a free place.
    """
    known = {contact.node: contact for contact in contacts}
    for node in connected:
        if node in known or node in signed:
            known[node] = replace(known.get(node, MemberContact(node)), met=now - now % HOUR_MS)
    for node in signed:
        if len(known) >= CONTACTS_MAX:
            break
        if node not in known:
            known[node] = MemberContact(node)
    return _most_recent(_with_entry(contact, signed.get(contact.node)) for contact in known.values())


def _with_entry(contact: MemberContact, addresses: tuple[bytes, ...] | None) -> MemberContact:
    """Apply a directory entry. One that is known already may be older than the invitation, so it replaces nothing."""
    if addresses is None or addresses == contact.signed:
        return contact
    invited = () if contact.signed else tuple(address for address in contact.invited if address not in addresses)
    return replace(contact, signed=addresses, invited=invited)


def _most_recent(contacts: Iterable[MemberContact]) -> tuple[MemberContact, ...]:
    return tuple(sorted(contacts, key=lambda contact: -contact.met)[:CONTACTS_MAX])
