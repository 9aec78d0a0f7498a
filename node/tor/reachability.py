"""Whether clients can reach one of our onion services. Links and unattended access both show this state."""

from dataclasses import dataclass
from enum import StrEnum

from node.tor.interface import TorState, TorStatus
from node.tor.onion import Onion


class AddressState(StrEnum):
    """The state of an onion address."""

    CONNECTING = "connecting"
    REACHABLE = "reachable"
    UNREACHABLE = "unreachable"


@dataclass(frozen=True, slots=True)
class Reachability:
    """The state of an address, with tor's progress, the cause of an outage, or a warning for a reachable address."""

    state: AddressState = AddressState.CONNECTING
    problem: str = ""


def reachability_of(status: TorStatus, onion: Onion) -> Reachability:
    """Return the reachability of one address. The problems of the same tor's other addresses do not count."""
    if outage := status.outages.get(onion):
        return Reachability(AddressState.UNREACHABLE, outage)
    if onion in status.onions:
        return Reachability(AddressState.REACHABLE, status.clock_warning)
    if status.state is TorState.DOWN or status.is_unreachable:
        return Reachability(AddressState.UNREACHABLE, status.reason)
    return Reachability(problem=f"tor: {status.progress} %, {status.reason or 'publishing the address'}")
