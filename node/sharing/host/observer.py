"""What the caller of `share` learns during a session, and after it."""

from collections.abc import Mapping
from dataclasses import dataclass

from consensus.ids import Millis, NodeId, SessionId
from node.sessions.recording.observer import RecordObserver, RecordResult
from node.sessions.recording.recorder import Recorder
from node.sharing.connections.guest_rights import Grants
from node.sharing.connections.guests import LinkGuest
from node.sharing.host.host_commands import HostCommand, HostCommandHandler
from node.tor.reachability import AddressState, Reachability


@dataclass(frozen=True, slots=True)
class IssuedInvitation:
    """A link or an invitation that admits one guest. As a string, it is the text to send to the guest."""

    session: SessionId
    text: str
    is_link: bool
    watches: bool
    """Whether the guest is view-only."""
    expires: Millis

    def __str__(self) -> str:
        """Return the text to send to the guest."""
        return self.text


@dataclass(frozen=True, slots=True)
class ShareResult:
    """A shared session that has been sealed."""

    recording: RecordResult
    guests: tuple[NodeId, ...]
    """The guests and observers who agreed to the recording and came in."""

    @property
    def session(self) -> SessionId:
        """The session's ID."""
        return self.recording.session


class ShareObserver(RecordObserver):
    """An observer that ignores everything. Override the methods that you need."""

    def say(self, message: str) -> None:
        """Receive a sentence for the owner, such as the outcome of a command."""

    def on_event(self, kind: str, fields: Mapping[str, object]) -> None:
        """Receive an entry of the audit trail about guests or their rights."""

    def on_application_failed(self, message: str) -> None:
        """Learn that the desktop's only application has exited with an error."""
        self.warn(message)

    def on_command(self, session: SessionId, command: HostCommand, has_succeeded: bool) -> None:
        """Receive a command of the owner that changes access, unless the web UI or the API has sent and logged it."""

    def on_link_state(self, session: SessionId, reachability: Reachability) -> None:
        """Receive each change of the links' reachability, and pass it on to the next two methods."""
        if reachability.state is AddressState.REACHABLE:
            self.on_link_reachable(session)
        if reachability.problem:
            self.on_link_progress(reachability.problem)

    def on_link_progress(self, message: str) -> None:
        """Receive what tor is waiting for before links work, and later the causes of outages."""

    def on_link_reachable(self, session: SessionId) -> None:
        """Learn that the session's links work, at first and after each outage."""

    def on_link_opened(self, session: SessionId, guest: LinkGuest, grants: Grants) -> None:
        """Receive a guest who has opened a link, with the verification code to compare."""

    def on_link_declined(self, guest: NodeId) -> None:
        """Receive a guest who has left without agreeing to the recording."""

    async def attend(self, commands: HostCommandHandler, recorder: Recorder, web_address: str) -> None:
        """Act for the owner once guests can connect. It is cancelled when the session is sealed."""
