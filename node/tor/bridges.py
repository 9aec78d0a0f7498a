"""Bridges: the way into the Tor network for those who are kept from its relays.

    [TRANSPORT] ADDRESS:PORT [FINGERPRINT] [KEY=VALUE…]        one a line, as torproject.org gives them

A transport is a program that makes the connection look like something else; tor starts it.
Source: tor(1), Bridge and ClientTransportPlugin; the transports are those that Tor Browser offers.
"""

import shutil
from typing import Final

from consensus.errors import LucidError

PROGRAMS: Final = {
    "obfs4": ("obfs4proxy", "lyrebird"),
    "meek_lite": ("obfs4proxy", "lyrebird"),
    "webtunnel": ("lyrebird", "webtunnel-client"),
    "snowflake": ("snowflake-client",),
}
"""By transport, the programs that speak it; the first is a package of that name."""


class NoTransportError(LucidError):
    """A bridge cannot be used; the message says which program is missing."""


def torrc_of(bridges: str) -> str:
    """The torrc lines that have tor go through bridges, one a line, and nowhere else; raises NoTransport."""
    if not bridges:
        return ""
    lines = bridges.splitlines()
    first = [line.partition(" ")[0] for line in lines]
    plugins = [f"ClientTransportPlugin {name} exec {_program(name)}" for name in sorted({*first}) if ":" not in name]
    return "\n".join(["UseBridges 1", *plugins, *(f"Bridge {line}" for line in lines), ""])


def _program(transport: str) -> str:
    programs = PROGRAMS.get(transport)
    if programs is None:
        known = ", ".join(PROGRAMS)
        raise NoTransportError(
            f"tor.bridges has a bridge of the transport {transport}, and known are {known}: ask for one"
        )
    for program in programs:
        if found := shutil.which(program):
            return found
    raise NoTransportError(
        f"tor.bridges has a bridge of the transport {transport}, and {' or '.join(programs)} is not installed: "
        f"apt-get install {programs[0]}"
    )
