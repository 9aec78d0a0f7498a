"""What to share, and the conflicts between those choices, the policy and the settings."""

from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final, Self

from node.control.client import answers, start_hint
from node.exits import UnavailableError, UsageError
from node.home.data_directory import Home, display
from node.sessions.recording.request import FROM_ADMISSION, NEEDS_AUDIT, RECORD_FROM, RecordRequest
from node.sharing.policies.policy import UNRESTRICTED
from node.text import value_parsers
from node.text.request_fields import check_choices, check_field, check_type
from node.virtual_desktops.application.command import check_application
from node.virtual_desktops.application.layout import check_layout
from node.virtual_desktops.sandbox.contents import DesktopNetwork
from pipeline.proofs.policy import Policy
from pipeline.proofs.rights import CONTROL, Right

FPS: Final = 25
"""The frame rate if neither the request nor record.fps sets one. It is high enough for guests to see smooth video."""
INVITATION_S: Final = 3600
ADMISSIONS: Final = ("ask", "auto")
WINDOW_ONLY: Final = "a single window is shared view-only, because keys would follow the focus into unrecorded windows"


@dataclass(frozen=True, slots=True, kw_only=True)
class ShareRequest:
    """The options of `lucid-node share`. Times are in seconds."""

    display: str | None = None
    """The X or Wayland display. The default is that of the environment."""
    fresh: tuple[int, int] | bool = False
    """Share a new virtual desktop of this size. With True, its size follows the guest's window."""
    rdp: bool = False
    """Share a new virtual desktop that also accepts RDP clients."""
    no_sandbox: bool = False
    """Let the programs of a virtual desktop see the machine's processes, use sudo and run the owner's commands."""
    monitor: str | None = None
    window: str | None = None
    """A title, a part of a title, an ID, or PICK_WINDOW."""
    link: bool = False
    """Invite by a link for Tor Browser. A node that has joined no network always does."""
    allow: tuple[Right, ...] = ()
    """The rights that guests have from the start."""
    admit: str = "auto"
    """With "ask", each guest waits until the owner admits them. With "auto", agreeing to the recording is enough."""
    policy: Policy | None = None
    """The result of `read_policy`."""
    files: Path | None = None
    """The directory for uploads and downloads. The default is a new one in the downloads directory."""
    invitation_lasts: float = INVITATION_S
    duration: float | None = None
    """Counted from the first frame, or from the start of a wait for a guest. The default is no limit."""
    fps: int | None = None
    sound: str | None = None
    """One of "desktop", "mic" and "off". The default is that of config.toml."""
    audit_programs: bool = False
    audit_files: bool = False
    alone: bool = False
    """End all other sessions that this node shares, not only those of the same display."""
    indicator: bool = False
    """Show the on-screen indicator even while no guest is connected."""
    copy_link: bool = False
    """If the owner's own desktop is shared by link, put the link on its clipboard, and say so on the indicator."""
    choose_again: bool = False
    """Ignore the consent that GNOME or KDE Plasma has remembered."""
    app: str | None = field(default=None, repr=False)
    """Share a new virtual desktop that shows only the application which this shell command starts."""
    layout: str | None = None
    """The fixed XKB keyboard layout of that desktop. By default, any character can be typed."""
    record_from: str | None = field(default=None, repr=False)
    """With "admission", nothing is captured until the first guest is in. The default is "start"."""

    isolated: bool = field(default=False, repr=False)
    """Share a new virtual desktop that has none of the owner's files."""
    network: str | None = field(default=None, repr=False)
    """What a virtual desktop's programs can connect to: "host" (the default), "internet" or "none"."""

    @property
    def awaits_guest(self) -> bool:
        """Whether the recording starts with the first guest."""
        return self.record_from == FROM_ADMISSION

    @property
    def is_virtual(self) -> bool:
        """Whether guests get a new desktop instead of the owner's."""
        return bool(self.fresh or self.rdp or self.app or self.isolated)

    @property
    def is_isolated(self) -> bool:
        """Whether guests get a desktop without the owner's files."""
        return bool(self.isolated or self.app) and not self.no_sandbox

    @property
    def has_fixed_size(self) -> bool:
        """Whether a virtual desktop must keep its size. Windows would move out of a policy's zones."""
        return bool(self.monitor or (self.policy and self.policy.zones))

    def resolve(self, home: Home) -> Self:
        """Fill in the display, the frame rate and the kind of invitation. Raises UsageError or UnavailableError.

        This needs no keys, so a command can call it before it asks for the passphrase.
        """
        config, policy = home.config(), self.policy or UNRESTRICTED
        check_type("policy", policy, Policy)
        self._check_values()
        self._check_application()
        self._check_source(policy)
        self._check_sandbox()
        self._check_rights(policy)
        self._check_audit(policy, has_audit=config.audit)
        link = self.link or not home.network.exists()
        if not link:
            home.check()
            if not answers(home.path):
                raise UnavailableError(
                    f"guests connect through your node, which is not running: {start_hint(home)}, or use --link"
                )
        name = None if self.is_virtual else self.display or display()
        if name is None and not self.is_virtual:
            raise UsageError("there is no display to share: name one with --display :N, or start one with --fresh")
        return replace(self, display=name, link=link, fps=self.fps or (FPS if home.is_unset("fps") else config.fps))

    def _check_values(self) -> None:
        RecordRequest(duration=self.duration, fps=self.fps, sound=self.sound).check()
        check_field("invitation_lasts", self.invitation_lasts, float, value_parsers.duration)
        check_field("fresh", None if isinstance(self.fresh, bool) else self.fresh, tuple, value_parsers.screen, "x")
        check_choices("allow", self.allow, [*Right])
        check_choices("admit", [self.admit], ADMISSIONS)
        check_choices("record_from", [self.record_from], RECORD_FROM)
        check_choices("network", [self.network], [*DesktopNetwork])

    def _check_application(self) -> None:
        if self.layout is not None and self.app is None:
            raise UsageError("only a desktop with one application has a fixed layout: add --app, or leave --layout out")
        if self.app is not None and self.rdp:
            raise UsageError("a desktop with one application accepts no RDP clients: leave --app or --rdp out")
        check_field("app", self.app, str, check_application)
        check_field("layout", self.layout, str, check_layout)

    def _check_source(self, policy: Policy) -> None:
        if self.display and self.is_virtual:
            option = "--rdp" if self.rdp else "--app" if self.app else "--isolated" if self.isolated else "--fresh"
            raise UsageError(f"{option} always shares a new virtual desktop: leave --display out")
        if self.rdp and isinstance(self.fresh, tuple):
            raise UsageError(
                "the RDP client sets the desktop's size: leave the size out, and give xfreerdp /size:WIDTHxHEIGHT"
            )
        if self.rdp and self.monitor:
            raise UsageError("an RDP client sees the whole desktop: leave --monitor out")
        if self.rdp and (policy.covered or policy.applications or policy.zones):
            raise UsageError("windows and zones cannot be hidden from an RDP client: remove [screen] from the policy")
        if self.window and self.is_virtual:
            raise UsageError("a new virtual desktop has no window to choose yet: leave --window out")

    def _check_sandbox(self) -> None:
        if self.no_sandbox and not self.is_virtual:
            raise UsageError("only a new virtual desktop has a sandbox: add --fresh, or leave --no-sandbox out")
        if self.network and not self.is_virtual:
            raise UsageError("only a new virtual desktop has its own network: add --isolated, or leave --network out")
        if self.no_sandbox and (self.isolated or self.network not in {None, DesktopNetwork.HOST}):
            option = "--isolated" if self.isolated else "--network"
            raise UsageError(f"{option} needs the sandbox: leave it or --no-sandbox out")

    def _check_rights(self, policy: Policy) -> None:
        if beyond := [right for right in self.allow if right not in policy.rights]:
            raise UsageError(f"the policy never allows {', '.join(beyond)}: leave it out of --allow")
        if self.window and CONTROL & {*self.allow, *policy.begin}:
            raise UsageError(f"{WINDOW_ONLY}: allow neither keyboard nor mouse, or leave --window out")
        if self.files and not {Right.UPLOAD, Right.DOWNLOAD} & {*policy.rights}:
            raise UsageError("the policy allows no file transfers: leave --files out")

    def _check_audit(self, policy: Policy, *, has_audit: bool) -> None:
        if self.audit_files and not self.is_virtual:
            raise UsageError("opened files can only be traced on a new desktop: add --fresh, or use --audit-programs")
        if self.audit_files and self.no_sandbox:
            raise UsageError("opened files can only be traced in the sandbox: leave --no-sandbox or --audit-files out")
        if (self.audit_programs or self.audit_files) and not has_audit:
            raise UsageError(NEEDS_AUDIT)
        if policy.ends and not has_audit:
            raise UsageError(
                'others = "end" in the policy needs the audit trail: set audit = true under [record] in config.toml'
            )
