"""The options of `record`, `share` and `connect` that the web UI also offers, each declared once.

The commands' parsers, the arguments of `start_job`, the forms and a job's request are all derived from JOB_OPTIONS.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass
from typing import Final

from node.sessions.recording.request import PICK_WINDOW, RECORD_FROM, SOUNDS
from node.text import value_parsers
from node.virtual_desktops.sandbox.contents import NETWORK_HELP, DesktopNetwork

RECORD: Final = "record"
SHARE: Final = "share"
CONNECT: Final = "connect"


@dataclass(frozen=True, slots=True)
class JobOption:
    """An option. Its name is that of the request's field, the call's argument and the form's field."""

    name: str
    help: Mapping[str, str]
    """The text for --help, by each command that has the option."""
    _: KW_ONLY
    description: str = ""
    """The description of its `start_job` argument. Without one, it is chosen with `area` and `area_name`."""
    label: str = ""
    """The label in the form. Without one, the command's template has a control of its own."""
    menu: Sequence[tuple[str, str | int]] = ()
    """The values that the form offers, each with its label or a duration in ms."""
    metavar: str | None = None
    choices: Sequence[str] | None = None
    parse: Callable[[str], object] | None = None
    """Converts the text, and raises ArgumentTypeError. An option without it is a switch."""
    bare: str | None = None
    """The value of the option if it is typed without one."""
    is_single: bool = False
    """Whether an empty or second value is an error, because dropping it would expose more than intended."""

    @property
    def flag(self) -> str:
        """The option as it is typed."""
        return f"--{self.name.replace('_', '-')}"

    @property
    def is_switch(self) -> bool:
        """Whether the option takes no value."""
        return self.parse is None


def _(text: str) -> str:
    """Mark a text for the web UI's translation catalogues."""
    return text


JOB_OPTIONS: Final = (
    JobOption(
        "link",
        {SHARE: "print a link for Tor Browser (default if you have joined no network)"},
        description="For `share`: admit guests by link instead of by invitation.",
    ),
    JobOption(
        "monitor",
        {
            command: f"{command} one monitor: its name, its number starting at 1, or `primary`"
            for command in (RECORD, SHARE)
        },
        metavar="NAME",
        parse=str,
        is_single=True,
    ),
    JobOption(
        "window",
        {
            RECORD: "record one window: its title, a part of its title, or its ID; on Wayland, omit TITLE to pick it",
            SHARE: "share one window, view-only: its title, a part of its title, or its ID; on GNOME and KDE Plasma "
            "with Wayland, leave TITLE out and pick the window in the desktop's dialog; "
            "it stays shared while minimised",
        },
        metavar="TITLE",
        parse=str,
        bare=PICK_WINDOW,
        is_single=True,
    ),
    JobOption(
        "policy",
        {SHARE: "a policy that limits the guests, readable in every proof; see `lucid-node policy check FILE`"},
        description="For `share`: the path of a policy file.",
        metavar="FILE",
        parse=value_parsers.file_name,
        is_single=True,
    ),
    JobOption(
        "record_from",
        {
            SHARE: "admission: capture nothing until the first guest is in; "
            "start: also record while you send the link and wait (default: start)"
        },
        description="For `share`: the value of `--record-from`.",
        choices=RECORD_FROM,
        parse=str,
    ),
    JobOption(
        "network",
        {SHARE: f"what the new desktop's programs can connect to; {NETWORK_HELP} (default: host)"},
        description="For a fresh desktop: the value of `--network`.",
        choices=[network.value for network in DesktopNetwork],
        parse=str,
    ),
    JobOption(
        "sound",
        dict.fromkeys(
            (RECORD, SHARE),
            "record the desktop's audio output, or with `mic` the default microphone "
            "(default: record.sound in config.toml, else off)",
        ),
        description="The value of `--sound`.",
        label=_("Sound"),
        menu=(("off", _("No sound")), ("desktop", _("The computer's sound")), ("mic", _("Microphone"))),
        choices=SOUNDS,
        parse=str,
        bare="desktop",
    ),
    JobOption(
        "duration",
        dict.fromkeys((RECORD, SHARE), "stop after this time, such as 90s, 5m, 1:30 or 2h (default: no limit)"),
        description="The value of `--duration`.",
        label=_("Stop automatically after"),
        menu=(("", _("No limit")), ("15m", 900_000), ("1h", 3_600_000), ("4h", 14_400_000), ("8h", 28_800_000)),
        metavar="TIME",
        parse=value_parsers.duration,
    ),
    JobOption(
        "audit_programs",
        dict.fromkeys(
            (RECORD, SHARE),
            "record the name of each program that starts on the desktop in the audit trail, without its arguments",
        ),
        description="Record which programs are started.",
        label=_("Record which programs are started"),
    ),
    JobOption(
        "audit_files",
        {SHARE: "on a new desktop, record the programs that start and the paths of the files that they open"},
        description="For a fresh desktop: record which files are opened.",
        label=_("On a fresh desktop, record which files are opened"),
    ),
    JobOption(
        "name",
        {CONNECT: "show this name to the owner, as unverified text (default: none)"},
        description="For `connect`: the name that the owner sees.",
        label=_("Your name, as the owner will see it (optional)"),
        metavar="NAME",
        parse=value_parsers.display_name,
    ),
)


def options_of(command: str) -> list[JobOption]:
    """Return the options that a command has."""
    return [option for option in JOB_OPTIONS if command in option.help]
