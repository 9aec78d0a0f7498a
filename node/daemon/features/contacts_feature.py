"""The feature that remembers other members' addresses, and passes them on to the holders of invitations."""

from functools import partial
from typing import Final

import trio

from node.daemon.context import DaemonContext
from node.exits import CommandError, reason
from node.joining.welcome import MEMBERS_MAX, PROTOCOL, Welcome, serve_welcome
from node.net.contacts import MemberContact, read_contacts, with_directory, with_invited, write_contacts
from node.net.swarm import PeerUnreachableError
from node.network_spec.membership import load
from node.runtime.supervisor import SupervisedTasks

INTERVAL_MS: Final = 5_000


class ContactsFeature:
    """Keeps HOME/contacts and the address book up to date, and serves the welcome protocol."""

    def __init__(self, context: DaemonContext) -> None:
        self._context = context
        self._home = context.opened.home
        self._contacts = read_contacts(self._home.contacts)
        self._saved: tuple[MemberContact, ...] | None = None
        self._has_warned = False
        context.swarm.serve_streams(PROTOCOL, partial(serve_welcome, context.network, self._welcome), 1)

    async def start(self, tasks: SupervisedTasks) -> None:
        """Start updating the contacts."""
        tasks.keep("contacts", self._run)

    async def _run(self) -> None:
        try:
            while True:
                if (invited := self._update()) or self._contacts != self._saved:
                    await trio.to_thread.run_sync(self._save, invited)
                await trio.sleep(min(INTERVAL_MS, self._context.peer.limits.upkeep_ms) / 1000)
        finally:
            self._save(self._update())

    def _update(self) -> tuple[MemberContact, ...]:
        """Merge the peer directory and any invitation into the contacts, and return the invitation's contacts."""
        context = self._context
        invited = read_contacts(self._home.invited)
        listed = with_directory(self._contacts, context.book.signed, context.peer.connected, context.host.clock.now())
        self._contacts = tuple(contact for contact in with_invited(listed, invited) if contact.node != context.me)
        context.book.set_remembered(self._contacts)
        return invited

    def _save(self, invited: tuple[MemberContact, ...]) -> None:
        """Write the contacts if they have changed, and delete the invitation's file once it is merged. Blocks."""
        try:
            if self._contacts != self._saved:
                write_contacts(self._home.contacts, self._contacts)
                self._saved = self._contacts
            if invited and invited == read_contacts(self._home.invited):
                self._home.invited.unlink(missing_ok=True)
        except OSError as error:
            if not self._has_warned:
                mend = f"check the free space and the permissions of {self._home.path}"
                self._context.log.warning("contacts.unsaved", reason=reason(error), mend=mend)
            self._has_warned = True

    def _welcome(self) -> Welcome:
        """Return the installed network file, which may be newer than the running one, and the members' addresses."""
        context = self._context
        try:
            signed, _ = load(self._home.network)
        except CommandError as error:
            raise PeerUnreachableError(str(error)) from error
        me = MemberContact(context.me, context.book.locate(context.me), met=context.host.clock.now())
        return Welcome(signed, (me, *self._contacts)[:MEMBERS_MAX])
