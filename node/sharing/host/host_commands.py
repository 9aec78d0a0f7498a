"""The owner's commands for a shared desktop. The terminal and the web UI use the same implementation.

terminal ── `parse_command` ──────────────────────────────────────┐
web UI ─→ daemon ─→ journals/SESSION/owner ── `command_from_args` ┴─→ `execute` ─→ result shown in the terminal
"""

import threading
from collections.abc import Callable, Collection
from typing import Final, NamedTuple

from node.admin_log import entries
from node.admin_log.details import loggable
from node.admin_log.writer import AdminLog
from node.exits import CheckFailedError, UsageError
from node.home.data_directory import Home
from node.sessions.recording.recorder import Recorder
from node.sharing.calls import DESK_VERBS, DeskArguments, DeskResult, DesktopRow, ListedGuestRow
from node.sharing.connections.confirmations import Confirmations
from node.sharing.connections.guest_list import ENDED, GuestState, ListedGuest
from node.sharing.connections.guest_rights import Level
from node.sharing.connections.guests import Guest
from node.sharing.files.shared_folder import SharedFiles
from node.sharing.host.calls import DeviceOffer
from node.sharing.host.desktop import SharedDesktop
from node.sharing.host.page_attention import PageAttention
from node.sharing.policies.policy import PolicyViolationError, describe_policy
from node.sharing.protocol import SharingMessageKind
from node.sharing.reconnecting.agreements import DAYS, DAYS_MAX
from node.sharing.reconnecting.exchanges import ReconnectEndpoint
from pipeline.proofs.manifest import Role
from pipeline.proofs.rights import RIGHT_NAMES, Right, known_rights
from pipeline.stream import Stream

ONCE: Final = "once"
GRANTS: Final = ("allow", "invite", "again", "reply")
"""`reply` is the indicator's button, which signs the browser in to the web UI."""
REFUSED: Final = "the owner of the desktop has not admitted you"


class HostCommand(NamedTuple):
    """A command of the owner, with its arguments."""

    do: str
    rights: tuple[Right, ...] = ()
    """The rights to change. If empty, `allow` means keyboard and mouse, and `deny` means all rights."""
    once: bool = False
    watch: bool = False
    """Whether to invite an observer."""
    node: str = ""
    """A guest's node ID, a prefix of it, or the guest's name."""
    days: int = DAYS
    interactive: bool = False
    """Whether it was typed or clicked where a guest could have done so. A grant then needs a confirmation."""
    code: str = ""
    """The confirmation code, for `confirm`."""
    text: str = ""
    """The chat message, for `say`."""
    level: Level | None = None
    """The rights for `admit`. The default is those of the session."""
    only: bool = False
    """Whether `allow` or `deny` concerns only the guest `node`."""


def parse_command(line: str) -> HostCommand | None:
    """Parse a line typed in the terminal. Return None if it is not a command."""
    match line.lower().split():
        case ["say", _, *_]:
            return HostCommand("say", text=line.split(maxsplit=1)[1])
        case ["allow" | "deny" as do, *named] if {*named} <= {*RIGHT_NAMES, ONCE}:
            return HostCommand(do, tuple(Right(word) for word in named if word != ONCE), once=ONCE in named)
        case ["allow" | "deny", *_, "for", node] if order := parse_command(line.rsplit(maxsplit=2)[0]):
            return order._replace(node=node, only=True)
        case ["admit", level, *node] if level in {*Level}:
            return HostCommand("admit", node=" ".join(node), level=Level(level))
        case ["admit", *node, level] if level in {*Level}:
            return HostCommand("admit", node=" ".join(node), level=Level(level))
        case ["admit" | "refuse" as do, *node]:
            return HostCommand(do, node=" ".join(node))
        case ["invite", *how] if how in ([], ["watch"]):
            return HostCommand("invite", watch=bool(how))
        case ["record"]:
            return HostCommand("record")
        case ["end", node]:
            return HostCommand("end", node=node)
        case ["again", node, *days] if not days or (len(days) == 1 and days[0].isdecimal()):
            return HostCommand("again", node=node, days=int(days[0]) if days else DAYS)
        case _:
            return None


def command_from_args(args: DeskArguments) -> HostCommand:
    """Build a command from the arguments of a daemon call. Raises UsageError."""
    rights = args.get("rights", [])
    levels = [args["level"]] if "level" in args else []
    checks = ("do", [args["do"]], DESK_VERBS), ("rights", rights, RIGHT_NAMES), ("level", levels, tuple(Level))
    for name, words, choices in checks:
        if wrong := [word for word in words if word not in choices]:
            raise UsageError(f"invalid value {wrong[0][:40]!r} for {name}: choose from {', '.join(choices)}")
    return HostCommand(
        args["do"],
        tuple(map(Right, rights)),
        once=args.get("once", False),
        watch=args.get("watch", False),
        node=args.get("node", ""),
        days=args.get("days", DAYS),
        interactive=args.get("interactive", False),
        code=args.get("code", ""),
        text=args.get("text", ""),
        level=Level(levels[0]) if levels else None,
        only=args.get("only", False),
    )


def log_host_command(home: Home, actor: str, session: bytes, order: HostCommand, has_succeeded: bool) -> None:
    """Log what the owner of a shared desktop typed or clicked. A thread does it, so a revocation never has to wait."""
    days = order.days if order.do == "again" else None
    details = loggable(order._asdict() | {"session": session, "rights": [*order.rights], "days": days})
    outcome = entries.SUCCEEDED if has_succeeded else entries.REFUSED
    event = entries.AdminEvent(actor, "command", f"desk {order.do}", outcome, details)
    threading.Thread(target=AdminLog(home.admin_log).try_append, args=(event,)).start()


class HostCommandHandler:
    """Executes the owner's commands on one desktop."""

    def __init__(
        self,
        desktop: SharedDesktop,
        door: ReconnectEndpoint,
        files: SharedFiles,
        recorder: Recorder,
        invite: Callable[[Role], str],
        say: Callable[[str], None],
        *,
        on_allow: Callable[[Collection[Right]], None] = lambda _rights: None,
        on_executed: Callable[[HostCommand, bool], None] = lambda _order, _has_succeeded: None,
    ) -> None:
        """Create the handler. `invite` creates an invitation, and `say` tells the owner something.

        `on_allow` receives the rights that the owner allows, even if they were allowed already. `on_executed` receives
        each command from the terminal or the indicator that changes access, and whether it succeeded.
        """
        self.desktop = desktop
        self._door = door
        self._files = files
        self._recorder = recorder
        self._invite = invite
        self._say = say
        self._on_allow = on_allow
        self._on_executed = on_executed
        self.confirmations = Confirmations[HostCommand](desktop)
        self.attention = PageAttention()
        self.open_chat: Callable[[], None] | None = None
        """Shows the owner a page on which to write to the guests, if there is one."""

    @property
    def awaits_guest(self) -> bool:
        """Whether the recording has not begun yet."""
        return self._recorder.awaits_guest

    def begin_recording(self) -> None:
        """Start a recording that has waited for its first guest, and say so."""
        if self.awaits_guest:
            self._recorder.begin()
            self._say("The recording starts when you resume it." if self._recorder.paused else "Recording from now on.")

    async def execute(self, order: HostCommand, *, is_relayed: bool = False) -> DeskResult:
        """Execute a command, and return any resulting invitation or confirmation.

        `is_relayed` marks a command from the web UI or the API, which log it themselves. Raises CheckFailedError or
        UsageError.
        """
        if order.interactive and (
            order.do in GRANTS or (order.do == "admit" and self.desktop.grants.someone_has_control)
        ):
            if order.do == "admit" or order.only:  # the answer must be for this guest, whoever arrives meanwhile
                order = order._replace(node=self._addressee(order).node.hex())
            text = self._question(order)
            question = await self.confirmations.open(order._replace(interactive=False), text, is_relayed=is_relayed)
            return {"confirmation": {"text": question.text, "code": question.code}}
        if order.do == "confirm":
            if (confirmed := self.confirmations.answer(order.code)) is None:
                raise CheckFailedError(
                    "the code was wrong or the question has expired, so nothing was granted: repeat the command"
                )
            return await self.execute(confirmed, is_relayed=is_relayed)
        has_succeeded = False
        try:
            result = await self._carry_out(order)
            has_succeeded = True
        finally:
            if not is_relayed and order.do not in {"say", "cancel", "reply"}:
                self._on_executed(order, has_succeeded)
        return result

    async def _carry_out(self, order: HostCommand) -> DeskResult:
        match order.do:
            case "cancel":
                self.confirmations.answer("")
                self._say(f"Nothing was granted. {self.describe_rights()}")
            case "admit":
                self._admit(order)
            case "refuse":
                listed = self._addressee(order)
                await self.desktop.end(listed.node, ENDED if listed.is_in else REFUSED)
            case "allow" | "deny":
                await self._permit(order)
            case "invite":
                return {"invitation": self._invite(Role.OBSERVER if order.watch else Role.CLIENT)}
            case "say":
                self.desktop.say(order.text)
            case "record":
                self.begin_recording()
            case "reply":
                assert self.open_chat is not None
                self.desktop.dismiss_chat()
                self.open_chat()
            case "end":
                await self.desktop.end(self._addressee(order).node)
            case "again":
                guest = self._reconnecting_guest(order)
                self._door.offer(guest.node, Role.OBSERVER if guest.watches else Role.CLIENT, order.days)
                guest.enqueue(SharingMessageKind.AGAIN, {"days": order.days})
            case _:
                self._recorder.stop.set()
        return {}

    def _question(self, order: HostCommand) -> str:
        """Return the prompt with which the owner confirms a grant. Raises CheckFailedError or UsageError."""
        if order.do == "invite":
            seen = " Everyone who is connected can read and use it if it appears on the shared screen."
            grants = self.desktop.grants
            given = f" They get the current rights: {grants.describe()}." if grants.allowed and not order.watch else ""
            return (
                "Create an invitation for "
                f"{'an observer' if order.watch else 'a guest'}?{given}{seen * bool(self.desktop.guests)}"
            )
        if order.do == "reply":
            return "Open Lucid in your browser to reply? Your guests can see and use that page."
        if order.do == "admit":
            return f"{self._recipient(order).question} ({order.level or 'with the rights of the session'})."
        if order.do == "again":
            return f"Let {self._reconnecting_guest(order).title} join later sessions for {order.days} days?"
        rights = order.rights or (Right.KEYBOARD, Right.MOUSE)
        possible = [right for right in rights if right in self.desktop.possible]
        if not possible:
            never = f"the policy of this session never allows {' or '.join(rights)}"
            raise CheckFailedError(self.desktop.grants.refusals.get(rights[0], never))
        whom = self._recipient(order).title if order.only else "guests"
        return f"Allow {whom}: {', '.join(possible)}{' (once)' if order.once else ''}?"

    def _reconnecting_guest(self, order: HostCommand) -> Guest:
        if not 0 < order.days <= DAYS_MAX:
            raise UsageError(f"a guest can be allowed to reconnect for 1 to {DAYS_MAX} days")
        listed = self._addressee(order)
        if listed.link:
            raise CheckFailedError(
                f"a guest by link returns as a device: run `lucid-node access promote {listed.node.hex()[:6]}`"
            )
        return self._connection_of(listed)

    def offer_device(self, offer: DeviceOffer) -> None:
        """Send a guest the link with which they can return unattended. It is not recorded. Raises CommandError."""
        guest = self._connection_of(self.desktop.guest_list.find(offer["node"]))
        if not guest.takes_device_link:
            raise CheckFailedError(
                f"the viewer of {guest.title} is too old to show a link: use `lucid-node access add NAME`"
            )
        guest.enqueue(SharingMessageKind.DEVICE, {name: value for name, value in offer.items() if name != "node"})
        self.desktop.audit("agreement", node=guest.node.hex(), until=offer["until"], device=True)

    def _connection_of(self, listed: ListedGuest) -> Guest:
        for guest in self.desktop.guests:
            if guest.node == listed.node:
                return guest
        raise UsageError(f"{listed.title} is {listed.state}: offer standing access while the guest is connected")

    def describe_rights(self) -> str:
        """Describe the session's rights, those of guests who have others, and whether they are suspended."""
        grants = self.desktop.grants
        exceptions = "".join(
            f" {guest.title} may use: {grants.describe(guest.node)}."
            for guest in self.desktop.guest_list
            if guest.is_approved
            and not (guest.watches or guest.ending)
            and grants.labels(guest.node) != grants.labels()
        )
        suspended = f" Their input is blocked now: {grants.suspension}." if grants.suspension and grants.in_use else ""
        others = f"{exceptions} Other guests".lstrip() if exceptions else "Guests"
        return f"{others} may use: {grants.describe()}.{suspended}"

    def _admit(self, order: HostCommand) -> None:
        guest, grants = self._recipient(order), self.desktop.grants
        rights = order.level.rights if order.level else frozenset()
        self.desktop.admit(guest, order.level)
        self._on_allow(rights)
        self._say(f"{guest.title} is admitted, sees this desktop and may use: {grants.describe(guest.node)}.")
        for why in dict.fromkeys(filter(None, map(grants.impossibility, sorted(rights)))):
            self._say(f"Left out, because {why}.")
        self.print_hints()

    async def _permit(self, order: HostCommand) -> None:
        is_allowed = order.do == "allow"
        guest = self._recipient(order) if order.only else None
        refusals = list[str]()
        rights = order.rights or ((Right.KEYBOARD, Right.MOUSE) if is_allowed else tuple(Right))
        for right in rights:
            try:
                self.desktop.allow(right, yes=is_allowed, once=order.once, node=guest.node if guest else None)
            except PolicyViolationError as error:
                refusals.append(str(error))
        if is_allowed:
            self._on_allow(rights)
        else:
            self.confirmations.answer("")
        await self.desktop.release()
        if len(refusals) < len(rights):
            self._say(self.describe_rights())
            self.print_hints()
        if refusals:
            raise CheckFailedError(refusals[-1])

    def _addressee(self, order: HostCommand) -> ListedGuest:
        """Return the guest whom a command is about. Raises UsageError."""
        guest_list = self.desktop.guest_list
        if order.node or order.do not in {"admit", "refuse"}:
            try:
                return guest_list.find(order.node)
            except UsageError as error:
                if order.do != "admit" or order.level:
                    raise
                raise UsageError(f"{error}; the levels are {', '.join(Level)}") from None
        if len(waiting := guest_list.waiting) == 1:
            return waiting[0]
        undecided = [guest.title for guest in guest_list if guest.state is GuestState.INVITED]
        if undecided and not waiting:
            raise UsageError(
                f"the recording notice has not been accepted yet by {', '.join(undecided)}: try again once it has"
            )
        names = ", ".join(guest.title for guest in waiting)
        raise UsageError(f"several guests are waiting: add the ID of one of {names}" if names else "nobody is waiting")

    def _recipient(self, order: HostCommand) -> ListedGuest:
        """Return the guest whose rights a command changes, if that guest can have them. Raises UsageError."""
        guest = self._addressee(order)
        is_grant = order.rights != (Right.SOUND,) if order.do == "allow" else order.level and order.level.rights
        if guest.watches and is_grant:
            raise UsageError(f"{guest.title} has a view-only invitation: send an ordinary one to give more rights")
        return guest

    def print_hints(self) -> None:
        """Print the hints that apply to the current rights."""
        if Right.SOUND in self.desktop.grants.in_use and Stream.SOUND not in self.desktop.opening.streams:
            self._say("Sound is not being recorded: end this session and run `lucid-node share --sound`.")
        if self.desktop.grants.in_use & {Right.UPLOAD, Right.DOWNLOAD}:
            self._say(f"Files exchanged with guests are stored in {self._files.ready()}")

    def to_json(self) -> DesktopRow:
        """Describe the desktop for the daemon's `desks` call."""
        desktop = self.desktop
        opening, grants = desktop.opening, desktop.grants
        row: DesktopRow = {
            "session": opening.session.hex(),
            "since": opening.started,
            "answers": True,
            "guests": [guest.to_json() for guest in sorted(desktop.guests, key=lambda guest: guest.since)],
            "guest_list": [*map(self._guest_row, desktop.guest_list)],
            "admit": "ask" if desktop.guest_list.asks else "auto",
            "reused": desktop.reused,
            "asks": [{"node": node.hex(), "right": right, "at": at} for (node, right), at in grants.asked.items()],
            "allowed": [*known_rights(grants.allowed)],
            "once": [*known_rights(grants.once)],
            "possible": [*desktop.policy.rights],
            "refused": {right.value: why for right, why in grants.refusals.items()},
            "invitations": [*desktop.guest_list.unused(desktop.now()).values()],
            "missing": grants.missing,
            "paused": grants.is_paused,
            "awaits_guest": self.awaits_guest,
            "withheld": {right.value: why for right, why in grants.withheld.items()},
            "unread": len(desktop.chat.unread),
            "sound": Stream.SOUND in opening.streams,
            "files": str(self._files.folder),
            "policy": [*describe_policy(desktop.policy)] if any(opening.policy) else [],
        }
        if reachability := desktop.reachability:
            row |= {"reachability": reachability.state.value, "problem": reachability.problem}
        return row

    def _guest_row(self, guest: ListedGuest) -> ListedGuestRow:
        grants = self.desktop.grants
        rights = sorted(grants.held(guest.node)) if guest.is_approved else []
        row = ListedGuestRow(
            node=guest.node.hex(),
            name=guest.name,
            state=guest.state,
            watches=guest.watches,
            rights=[*rights],
            once=[right for right in rights if grants.is_once(guest.node, right)],
        )
        return {**row, "by_link": guest.link.in_browser, "code": guest.link.code} if guest.link else row
