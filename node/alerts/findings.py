"""Findings: problems of a node or its system, each with a stable code and a message that names the fix.

Each code also needs an entry in advice.py.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Final

from node.home.data_directory import Home

DUPLICATE_IDENTITY: Final = (
    "another process is running with this node's keys, for example a copy of its data directory on another machine: "
    "stop one of them permanently and restart the other. Until then the node signs nothing for the chain, "
    "and peers may reach either one"
)


def describe_unrecommended(version: str) -> str:
    """Return the warning about a running tor that the consensus does not recommend."""
    return (
        f"the Tor network no longer recommends tor {version}, which may have security faults: "
        "install your system's updates or run `lucid-node install-tor`, then restart Lucid"
    )


@dataclass(frozen=True, slots=True)
class Finding:
    """One problem that a check found."""

    code: str
    """A stable identifier, such as "tor.missing"."""
    message: str
    """The problem and its fix. In JSON and in the log, this has the released name `mend`."""
    stops: bool = False
    """Whether the problem prevents the node from running; otherwise it is a warning."""
    destination: str | None = None
    """The name of the backup destination, if the problem concerns only one."""
    subject: str = ""
    """What distinguishes this problem from others with the same code, such as the failing activity."""


Check = Callable[[Home], Iterator[Finding]]
"""A function that checks one subject and yields a finding for each problem."""
