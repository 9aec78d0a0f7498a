"""The terminal of `share`: reads the owner's commands and reports what guests do."""

import sys
import termios
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, Final

import trio

from node.console import Console, clock, format_time, size
from node.exits import CommandError
from node.peer_names import PeerNames
from node.sharing.host_commands import HostCommand, HostCommandHandler, parse_command
from pipeline.proofs.rights import RIGHT_NAMES, Right

HELP: Final = """allow            let guests use keyboard and mouse, or name other rights:
                 `allow paste` to paste here, `allow copy` to receive what is copied here,
                 `allow upload` to send files, `allow download` to fetch files from the shared directory,
                 `allow sound` to hear the recorded sound
allow … once     allow one text or file, or keyboard and mouse until the last guest leaves
deny             revoke every right at once, or `deny keyboard` and so on
who              list the guests and their round-trip times
say TEXT         write to the guests; the chat is recorded
invite           invite one more guest; `invite watch` invites an observer
end NODE         disconnect a guest
again NODE       let a guest join later sessions without an invitation, for 30 days;
                 `again NODE 90` for 90 days (at most 730)
Ctrl-C           end the session"""


class OwnerTerminal:
    """The owner's terminal. `status` returns the recording's status line, which `who` prints first."""

    def __init__(
        self,
        orders: HostCommandHandler,
        console: Console,
        status: Callable[[], str],
        now: Callable[[], int],
        names: PeerNames,
    ) -> None:
        self._orders = orders
        self._console = console
        self._status = status
        self._now = now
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
        elif line == "say":
            self._console.say("Type your message after it: `say TEXT`.")
        elif line.split()[:1] in (["allow"], ["deny"]):
            self._console.say(f"“{line[:40]}” names an unknown right: choose from {', '.join(RIGHT_NAMES)}.")
        elif line:
            self._console.say(HELP if line in {"help", "?"} else f"{HELP}\n“{line[:40]}” is not one of these commands.")

    def _ask(self) -> None:
        question = self._orders.confirmations.pending
        assert question is not None
        with suppress(termios.error):
            termios.tcflush(sys.stdin, termios.TCIFLUSH)  # input that was typed ahead must not count as the answer
        say = self._console.warn if self._console.as_json else self._console.say
        if self._orders.desktop.grants.had_control:
            say(f"{question.text} Guests' input is blocked. Type {question.code} to confirm, or press Enter to cancel.")
        else:
            self._accepts_yes = question.number
            say(f"{question.text} [y/N]")

    def _list_guests(self) -> None:
        self._console.say(self._status())
        for guest in self._orders.desktop.guests:
            since = clock((self._now() - guest.since) / 1000)
            name = self._names.get(guest.node.hex())
            title = f"{name}: {guest.title}" if name else guest.title
            self._console.say(
                f"  {title}  connected for {since}  {guest.connection_summary}{'  observer' * guest.watches}"
            )
        self._console.say(self._orders.describe_rights())


async def _read_line() -> str:
    """Return the next line; empty once the input has ended or the terminal is gone."""
    try:
        line: str = await trio.to_thread.run_sync(sys.stdin.readline, abandon_on_cancel=True)
    except UnicodeDecodeError:
        return "?"
    except OSError:
        return ""
    return line


def describe_event(kind: str, fields: Mapping[str, Any], names: PeerNames) -> str:
    """Describe a line of the audit trail for the owner; empty for those that need no message."""
    node = names.title(str(fields.get("node", "")))
    match kind:
        case "guest":
            return f"{node} has connected{' as an observer' if fields['watches'] else ''}."
        case "name":
            return f"{node} gives the name “{fields['name']}”, which is not verified."
        case "chat":  # on one line, so that it cannot pose as a message of `share`
            return f"{'You write' if node == 'owner' else f'{node} writes'}: {' '.join(fields['text'].split())}"
        case "left":
            return f"{node} has disconnected."
        case "ask":
            right = fields["right"]
            what = "clipboard" if right in {Right.PASTE, Right.COPY} else right
            return f"{node} asks for the {what}: `allow {right}`, `allow {right} once`, or do nothing."
        case "agreement":
            return (
                f"{node} may reconnect until {format_time(int(fields['until']))}; "
                "use `lucid-node grants` to list or revoke grants."
            )
        case "again":
            return f"{node} is reconnecting with a grant."
        case "upload":
            return f"{node} has uploaded {fields['name']}, {size(fields['size'])}."
        case "download":
            return f"{node} has downloaded {fields['name']}, {size(fields['size'])}."
        case "refused":
            return f"{fields['name']} was not transferred ({fields['right']} by {node}): {fields['reason']}"
        case _:
            return ""
