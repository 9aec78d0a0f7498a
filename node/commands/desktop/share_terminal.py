"""The terminal of `share`: reads the owner's commands and reports what guests do."""

import signal
import sys
import termios
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Final

import trio

from consensus.ids import NodeId, SessionId
from node.commands.desktop.guest_text import STATES, describe_link, format_code_question, print_invitation
from node.commands.desktop.record_terminal import RecordTerminal, status_line
from node.exits import CommandError
from node.home.data_directory import Home
from node.home.peer_names import PeerNames
from node.sessions.recording.recorder import Recorder
from node.sharing.connections.guest_list import GuestState, ListedGuest
from node.sharing.connections.guest_rights import Grants
from node.sharing.connections.guests import LinkGuest
from node.sharing.host.host_commands import REFUSED, HostCommand, HostCommandHandler, log_host_command, parse_command
from node.sharing.host.observer import IssuedInvitation, ShareObserver
from node.text.console import Console, clock, format_time, is_in_background, size
from node.tor.reachability import AddressState, Reachability
from pipeline.proofs.rights import RIGHT_NAMES, Right

NAME_S: Final = 2.0
"""How long the question about a waiting guest waits for the name, which older viewers send a round trip later."""
HELP: Final = """admit            let the waiting guest in with the session's rights; add NODE if several are waiting
admit LEVEL      choose that guest's rights: `watch`, `control` (keyboard and mouse), or
                 `full` (also the clipboard and files)
refuse           turn the waiting guest away
allow            let all guests use keyboard and mouse, or name other rights:
                 `allow paste` to paste here, `allow copy` to receive what is copied here,
                 `allow upload` to send files, `allow download` to fetch files from the shared directory,
                 `allow sound` to hear the recorded sound
allow … once     allow one text or file, or keyboard and mouse until the last guest leaves
allow … for NODE allow it for one guest; `deny … for NODE` works too
deny             revoke every right at once, or `deny keyboard` and so on
who              list the guests, including those who are away
record           start recording now, instead of with the first guest
say TEXT         write to the guests; the chat is recorded
invite           invite one more guest; `invite watch` invites an observer
end NODE         end a guest's visit, even if the guest is away
again NODE       let a guest join later sessions without an invitation, for 30 days;
                 `again NODE 90` for 90 days (at most 730)
Ctrl-C           end the session"""
ELSEWHERE: Final = "To manage guests or end the session, use `lucid-node shares`."
RECORDING_ALREADY: Final = (
    "The desktop is recorded from now on, also while you send the link. To start with the first guest instead, "
    "use --record-from admission."
)
FOREGROUND_POLL_S: Final = 0.5


class ShareTerminal(RecordTerminal, ShareObserver):
    """Prints the progress of a shared session, and lets the owner control it."""

    def __init__(
        self,
        home: Home,
        console: Console,
        actor: str,
        release: Callable[[], None] | None = None,
        *,
        awaits_guest: bool = False,
    ) -> None:
        """Create the observer. A detached command passes the function that lets its caller go."""
        super().__init__(home, console)
        self._release = release
        self._awaits_guest = awaits_guest
        self._outage_causes = set[str]()
        self._actor = actor
        self._names = PeerNames(home.names)
        self._given_names = dict[object, str]()
        self._shared: SessionId | None = None

    def print_invitation(self, invitation: IssuedInvitation, lasts_s: float) -> None:
        """Print a link or an invitation with its QR code."""
        console, text, self._shared = self._console, invitation.text, invitation.session
        print_invitation(console, text, is_link=invitation.is_link, watches=invitation.watches, lasts_ms=1000 * lasts_s)
        texts = {"link": text, "invitation": text} if invitation.is_link else {"invitation": text}
        console.result(
            {"session": invitation.session, **texts, "watches": invitation.watches, "expires": invitation.expires}
        )

    def on_start(self, session: SessionId) -> None:
        """Print the session's ID. A detached command has no keys that stop it."""
        if self._awaits_guest:
            self._console.report(f"Session {session.hex()}", session=session)
            self.say(
                "Nothing is recorded until the first guest is in." + " Ctrl-C ends the session." * (not self._release)
            )
            return
        if self._release:
            self._console.report(f"Recording session {session.hex()}", session=session)
        else:
            super().on_start(session)
        self.say(RECORDING_ALREADY)

    def say(self, message: str) -> None:
        """Print a sentence."""
        self._console.say(message)

    def on_event(self, kind: str, fields: Mapping[str, object]) -> None:
        """Print what a guest did. A request names the terminal's commands, so the web UI does not get it."""
        if kind == "name":
            self._given_names[fields["node"]] = str(fields["name"])
        if sentence := describe_event(kind, fields, self._names, self._given_names.get(fields.get("node"), "")):
            (self._console.say if kind == "ask" else self._console.report)(sentence)
        if kind == "reused" and self._console.as_json:
            self._console.result({"session": self._shared, "reused": fields["node"]})

    def on_command(self, session: SessionId, command: HostCommand, has_succeeded: bool) -> None:
        """Write the command to the administrative log."""
        log_host_command(self._home, self._actor, session, command, has_succeeded)

    def on_link_state(self, session: SessionId, reachability: Reachability) -> None:
        """Print tor's progress, each cause of an outage once, and that the link works."""
        state, problem = reachability.state, reachability.problem
        result = {"session": session, "reachability": state, "problem": problem}
        if state is AddressState.CONNECTING:
            self._console.report_wait(problem)
        elif state is AddressState.REACHABLE:
            self.say(describe_link(state, problem))
            if self._outage_causes:
                self.say("A guest whose page does not reconnect should choose “New Tor circuit for this site”.")
            self._outage_causes.clear()
            self._console.result({**result, "reachable": True})  # scripts wait for a line with this field
        elif problem not in self._outage_causes:
            self._outage_causes.add(problem)
            self._console.report_wait(describe_link(state, problem))
            self._console.result(result)

    def on_link_opened(self, session: SessionId, guest: LinkGuest, grants: Grants) -> None:
        """Print the verification code."""
        advice = "Ask your guest to read theirs to you before you allow anything."
        if grants.guest_list.asks:
            advice = "Ask your guest to read theirs to you before you admit them. You are asked once they have agreed."
        elif grants.allowed:
            advice = f"Guests may already use: {grants.describe()}. Type `deny` if you have not compared the codes."
        self.say(
            f"{guest.key.hex()[:12]} has opened the link {'in a browser' if guest.in_browser else 'with a node'}. "
            f"Verification code: {guest.code}. {advice}"
        )
        self._console.result({"session": session, "guest": guest.key, "by_link": guest.in_browser, "code": guest.code})

    def on_link_declined(self, guest: NodeId) -> None:
        """Print that the guest has left."""
        self.say(f"{guest.hex()[:12]} has left without agreeing.")

    async def attend(self, commands: HostCommandHandler, recorder: Recorder, web_address: str) -> None:
        """Print the guests' rights, and read the owner's commands until cancelled."""
        grants = commands.desktop.grants
        rights = f"may use: {grants.describe()}" if grants.allowed else "may do nothing until you `allow` it here"
        if self._release or is_in_background():
            rights = f"may use: {grants.describe()}" if grants.allowed else "can only watch"
            unasked = f"Whoever opens it first gets in without a question (unlike with --admit ask). Guests {rights}."
            entry = "Each guest waits until you admit them." if grants.guest_list.asks else unasked
            where = "" if self._release else " Commands can be typed here after `fg`."
            self.say(f"{entry} {ELSEWHERE}{where}")
        elif grants.guest_list.asks:
            self.say("Nobody sees this desktop until you admit them; `help` lists the commands to type here.")
        else:
            self.say(f"Guests see this desktop and {rights}; `help` lists the commands.")
        if web_address.startswith("http"):
            self.say(f"You can also manage guests in the web UI: {web_address}remote")
        if self._release:
            self._release()
            return
        prompt = _Prompt(commands, self._console, recorder, self._names)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(prompt.run)
            nursery.start_soon(prompt.report_pauses)
            nursery.start_soon(prompt.ask_for_admissions)


class _Prompt:
    """Reads and executes the commands that the owner types."""

    def __init__(self, orders: HostCommandHandler, console: Console, recorder: Recorder, names: PeerNames) -> None:
        self._orders = orders
        self._console = console
        self._recorder = recorder
        self._names = names
        self._accepts_yes = 0
        """The number of the question that `y` confirms, because no guest can have typed it."""

    async def run(self) -> None:
        """Execute commands from standard input until it ends. Only commands from a terminal need a confirmation."""
        is_interactive = sys.stdin.isatty()
        while line := await _read_line():
            try:
                await self._execute(line.strip(), is_interactive=is_interactive)
            except CommandError as error:
                self._console.say(f"Failed: {error}.")

    async def report_pauses(self) -> None:
        """Print a message when the recording is paused or resumed from elsewhere, until cancelled."""
        desktop = self._orders.desktop
        was_paused = False
        while True:
            if desktop.grants.is_paused != was_paused:
                was_paused = desktop.grants.is_paused
                self._console.say("Paused: guests see and do nothing." if was_paused else "The recording continues.")
            await desktop.changed.wait()

    async def ask_for_admissions(self) -> None:
        """Ask about each guest who starts to wait, until cancelled."""
        desktop = self._orders.desktop
        asked = list[ListedGuest]()
        while True:
            asked = [guest for guest in asked if guest.state is GuestState.WAITING]
            if (guest := next((guest for guest in desktop.guest_list.waiting if guest not in asked), None)) is None:
                await desktop.changed.wait()
                continue
            with trio.move_on_after(NAME_S):
                while not guest.name and guest.state is GuestState.WAITING:
                    await desktop.changed.wait()
            if guest.state is GuestState.WAITING:
                asked.append(guest)
                self._ask_admission(guest)

    def _ask_admission(self, guest: ListedGuest) -> None:
        desktop = self._orders.desktop
        whom = f" {guest.node.hex()[:6]}" if len(desktop.guest_list.waiting) > 1 else ""
        more = "" if guest.watches else f", `admit control{whom}`, `admit full{whom}` (with clipboard and files)"
        rights = desktop.grants.describe(guest.node) if desktop.grants.held(guest.node) else "watch only"
        if desktop.grants.held(guest.node) - {Right.SOUND}:
            more = f", `admit watch{whom}`{more}"
        self._console.say(guest.question)
        if is_in_background():
            short = guest.node.hex()[:6]
            self._console.say(
                f"  Run `lucid-node shares admit {short}` ({rights}) or `lucid-node shares refuse {short}`."
            )
        else:
            self._console.say(f"  Type `admit{whom}` ({rights}){more} or `refuse{whom}`.")
        code = {"code": guest.link.code} if guest.link else {}
        self._console.result(
            {"session": desktop.opening.session, "guest": guest.node, "waiting": True, "name": guest.name, **code}
        )

    async def _execute(self, typed: str, *, is_interactive: bool) -> None:
        line = typed.lower()
        orders = self._orders
        question = self._orders.confirmations.pending
        if line == "who":
            self._list_guests()
        elif order := parse_command(typed):
            if "confirmation" in await orders.execute(order._replace(interactive=is_interactive)):
                self._ask()
        elif question is not None and is_interactive:
            code = question.code if line in {"y", "yes"} and question.number == self._accepts_yes else line
            await orders.execute(
                HostCommand("cancel") if line in {"", "n", "no"} else HostCommand("confirm", code=code)
            )
        elif line in {"y", "yes", "n", "no"} and orders.desktop.guest_list.waiting:
            await self._execute("admit" if line.startswith("y") else "refuse", is_interactive=is_interactive)
        elif line in {"end", "again"}:
            self._console.say(f"Name a guest after it: `{line} NODE`. `who` lists the guests.")
        elif line == "say":
            self._console.say("Type your message after it: `say TEXT`.")
        elif line.split()[:1] in (["allow"], ["deny"]):
            self._console.say(f"“{line[:40]}” names an unknown right: choose from {', '.join(RIGHT_NAMES)}.")
        elif line:
            self._console.print_document(HELP)
            if line not in {"help", "?"}:
                self._console.say(f"“{line[:40]}” is not one of these commands.")

    def _ask(self) -> None:
        question = self._orders.confirmations.pending
        assert question is not None
        with suppress(termios.error):
            termios.tcflush(sys.stdin, termios.TCIFLUSH)  # input that was typed ahead must not count as the answer
        say = self._console.warn if self._console.as_json else self._console.say
        if self._orders.desktop.grants.had_control:
            say(format_code_question(question.text, question.code))
        else:
            self._accepts_yes = question.number
            say(f"{question.text} [y/N]")

    def _list_guests(self) -> None:
        self._console.say(status_line(self._recorder, has_pictures=True))
        desktop = self._orders.desktop
        connections = {guest.node: guest for guest in desktop.guests}
        for guest in desktop.guest_list:
            if connection := connections.get(guest.node):
                since = clock((self._recorder.now() - connection.since) / 1000)
                state = f"connected for {since}  {connection.connection_summary}"
            else:
                state = STATES[guest.state] + (f"  code {guest.link.code}" if guest.link and not guest.ending else "")
            name = self._names.get(guest.node.hex())
            title = f"{name}: {guest.title}" if name else guest.title
            self._console.say(f"  {title}  {state}{'  observer' * guest.watches}")
        self._console.say(self._orders.describe_rights())


async def _read_line() -> str:
    """Return the next line; empty once the input has ended or the terminal is gone. In the background, wait."""
    while True:
        try:
            return await trio.to_thread.run_sync(_read_without_stopping, abandon_on_cancel=True)
        except UnicodeDecodeError:
            return "?"
        except OSError:
            if not is_in_background():
                return ""
        await trio.sleep(FOREGROUND_POLL_S)


def _read_without_stopping() -> str:
    """Read a line. In the background this raises OSError, where SIGTTIN would stop the whole process."""
    before = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTTIN])
    try:
        return sys.stdin.readline()
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


def _describe_transfer(node: str, kind: str, fields: Mapping[str, object], count: int) -> str:
    name, right = fields["name"], fields.get("right")
    match fields:
        case {"reason": reason, "passed": int(passed)} if passed:
            moved = "received" if right in {Right.UPLOAD, Right.PASTE} else "sent"
            progress = f"{size(passed)} of {size(count)} had been {moved}"
            return f"The transfer of {name} stopped after {progress} ({right} by {node}): {reason}"
        case {"reason": reason}:
            return f"The file {name} was not transferred ({right} by {node}): {reason}"
        case {"passed": int(passed)}:
            return f"{node} has {kind}ed the last {size(passed)} of {name}, {size(count)}."
        case _:
            return f"{node} has {kind}ed {name}, {size(count)}."


def describe_event(kind: str, fields: Mapping[str, object], names: PeerNames, given_name: str = "") -> str:
    """Describe a line of the audit trail for the owner; empty for those that need no message."""
    node = names.title(str(fields.get("node", "")))
    match kind, fields:
        case "guest", {"watches": watches}:
            return f"{node} has connected{' as an observer' if watches else ''}."
        case "name", {"name": name}:
            return f"{node} gives the name “{name}”, which is not verified."
        case "chat", {"node": "owner", "text": str(text)}:
            return f"You write: {text}"
        case "chat", {"text": str(text)}:
            return f"{node} “{given_name}” (unverified) writes: {text}" if given_name else f"{node} writes: {text}"
        case "left", _:
            return f"{node} has disconnected."
        case "ask", {"right": right}:
            what = "clipboard" if right in {Right.PASTE, Right.COPY} else right
            whom = f"for {str(fields['node'])[:6]}"
            return f"{node} asks for the {what}: `allow {right} {whom}`, `allow {right} once {whom}`, or do nothing."
        case "reused", _:
            return (
                f"{node} has tried a link or invitation that someone else has already used. "
                "If that was your guest, end the other one's visit and send a new link."
            )
        case "unanswered", {"question": question}:
            what = "has not answered the recording notice" if question == "consent" else "has had no answer from you"
            return f"{node} {what} within ten minutes, and can try again."
        # This is an event of the signed audit trail, which has the reason only as text.
        case "ended", {"reason": reason} if reason == REFUSED:
            return f"{node} was refused, and cannot use that link or invitation again."
        case "ended", _:
            return f"The visit of {node} has ended: they cannot return without a new link or invitation."
        case "agreement", {"until": int(until), "device": True}:
            return f"{node} may return as a device until {format_time(until)}; `lucid-node access` lists the devices."
        case "agreement", {"until": int(until)}:
            return f"{node} may reconnect until {format_time(until)}; use `lucid-node grants` to list or revoke grants."
        case "again", _:
            return f"{node} is reconnecting with a grant."
        case "upload" | "download" | "refused", {"name": _, "size": int(count)}:
            return _describe_transfer(node, kind, fields, count)
        case _:
            return ""
