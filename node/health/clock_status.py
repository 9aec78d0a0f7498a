"""The explanation of a node's clock comparison for `status`, `doctor` and the alerts: whose clock is wrong."""

from typing import Final

from node.health.calls import ChainStatus
from node.network_spec.calls import FinalityStatus
from node.text.console import format_count, span

NAMED_MAX: Final = 3
"""The number of disagreeing members that a message names. It counts the others."""
_SILENT: Final = "this node neither proposes nor votes"


def is_clock_suspect(chain: ChainStatus) -> bool:
    """Return whether other members' clocks keep this node from signing."""
    return chain["clock_offset_ms"] is not None and not chain["on_time"]


def describe_clock(chain: ChainStatus) -> str:
    """Return how this node's clock compares with the members', and what to do about a difference."""
    offset = chain["clock_offset_ms"]
    if offset is None:
        alone = "not compared: no other member has answered"
        return (
            alone if chain["on_time"] else f"{alone}, and {_SILENT} yet; if that lasts, check its clock and restart it"
        )
    members = format_count(chain["clock_samples"], "other member")
    dissenters = chain.get("clock_dissenters", {})  # a running daemon of an earlier release does not report them
    if chain.get("clock_verdict") == "tied":
        meanwhile = "this node keeps signing" if chain["on_time"] else f"{_SILENT} meanwhile"
        return f"no majority: {_name(chain)}: compare the machines' clocks with the true time; {meanwhile}"
    if not chain["on_time"]:
        return (
            f"this machine's clock is {_difference(-offset)}, according to {members}: set it, or enable NTP; "
            f"{_SILENT} until then"
        )
    agreed = f"{-offset:+,} ms from {format_count(chain['clock_samples'] - len(dissenters), 'other member')}"
    return f"{agreed}; this clock is right, but {_name(chain)}" if dissenters else agreed


def _name(chain: ChainStatus) -> str:
    dissenters = chain["clock_dissenters"]
    finality: FinalityStatus | None = chain.get("finality")
    names = {} if finality is None else finality.get("names", {})
    titles = {node: f"{names[node]} ({node[:8]})" if node in names else f"node {node[:8]}" for node in dissenters}
    named = [f"{titles[node]} is {_difference(ms)}" for node, ms in sorted(dissenters.items())[:NAMED_MAX]]
    others = len(dissenters) - len(named)
    return ", ".join(named) + (f", and {others} more disagree" if others else "")


def _difference(ms: int) -> str:
    return f"{span(abs(ms))} {'ahead' if ms > 0 else 'behind'}"
