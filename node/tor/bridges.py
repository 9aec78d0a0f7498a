"""Tor bridges, for networks that block the public relays.

    [TRANSPORT] ADDRESS:PORT [FINGERPRINT] [KEY=VALUE…]        one per line, as provided by torproject.org

A pluggable transport is a program, started by tor, that disguises the connection.

Source: tor(1), Bridge and ClientTransportPlugin. The supported transports are those of Tor Browser.
"""

import re
import shutil
from typing import Final

from consensus.errors import LucidError
from pipeline.system_packages import not_installed

PROGRAMS: Final = {
    "obfs4": ("obfs4proxy", "lyrebird"),
    "meek_lite": ("obfs4proxy", "lyrebird"),
    "webtunnel": ("lyrebird", "webtunnel-client"),
    "snowflake": ("lyrebird", "snowflake-client"),
}
"""The programs that implement each transport, the preferred one first."""
_PACKAGED: Final = frozenset({"obfs4proxy", "snowflake-client"})
"""The programs for which Debian 12 and 13 have a package of that name."""
_GET_LYREBIRD: Final = (
    "download the Tor Expert Bundle from https://www.torproject.org/download/tor/, "
    "and copy its tor/pluggable_transports/lyrebird to /usr/local/bin"
)
_ARGUMENTS_BYTES: Final = 510
"""tor passes a bridge's arguments as a SOCKS user name and password, and refuses a line whose arguments do not fit."""


class NoTransportError(LucidError):
    """A bridge needs a pluggable transport that is unknown or not installed."""


def torrc_of(bridges: str) -> str:
    """Return torrc lines that make tor connect only through `bridges` (one per line). Raises NoTransportError."""
    if not bridges:
        return ""
    lines = bridges.splitlines()
    first = [line.partition(" ")[0] for line in lines]
    plugins = [f"ClientTransportPlugin {name} exec {_program(name)}" for name in sorted({*first}) if ":" not in name]
    return "\n".join(["UseBridges 1", *plugins, *(f"Bridge {_with_front(line)}" for line in lines), ""])


def _with_front(line: str) -> str:
    """Give a Snowflake line the `front=` of older clients, such as Debian's 2.5.1.

    They ignore `fronts=`, and would contact the broker without disguise. Newer ones prefer `fronts=` if both are given.
    """
    fronts = re.search(r" fronts=([^, ]+)\S*", line)
    if not line.startswith("snowflake ") or fronts is None or " front=" in line:
        return line
    both = f"{line} front={fronts[1]}"
    if len(";".join(word for word in both.split() if "=" in word)) <= _ARGUMENTS_BYTES:
        return both
    return line if shutil.which("lyrebird") else line.replace(fronts[0], f" front={fronts[1]}")


def _program(transport: str) -> str:
    programs = PROGRAMS.get(transport)
    if programs is None:
        known = ", ".join(PROGRAMS)
        raise NoTransportError(f"tor.bridges uses the unknown transport {transport}: use a bridge with one of {known}")
    for program in programs:
        if path := shutil.which(program):
            return path
    names = " or ".join(programs)
    package = next(filter(_PACKAGED.__contains__, programs), "")
    problem = not_installed(names, package) if package else f"{names} is not installed: {_GET_LYREBIRD}"
    raise NoTransportError(f"tor.bridges uses the transport {transport}, but {problem}")
