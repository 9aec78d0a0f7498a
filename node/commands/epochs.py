"""Formatting of consensus epochs as the times at which they start."""

from collections.abc import Callable
from contextlib import suppress

from node.exits import CommandError
from node.home.data_directory import Home
from node.network_spec.membership import joined_network
from node.network_spec.network_file import NetworkTerms
from node.network_spec.timeline import calendar_of
from node.text.console import format_time

EpochFormatter = Callable[[int], str]


def epoch_number(epoch: int) -> str:
    """Format an epoch as its number, for use when its start time is unknown."""
    return f"epoch {epoch}"


def epoch_formatter(terms: NetworkTerms) -> EpochFormatter:
    """Return a function that formats the start time of an epoch of this network."""
    timeline = calendar_of(terms)
    return lambda epoch: format_time(timeline.starts(epoch))


def joined_epoch_formatter(home: Home) -> EpochFormatter:
    """Return a function that formats an epoch of this node's network as its start time.

    It formats the epoch's number instead if the network file cannot be read.
    """
    with suppress(CommandError):
        if (terms := joined_network(home)) is not None:
            return epoch_formatter(terms)
    return epoch_number
