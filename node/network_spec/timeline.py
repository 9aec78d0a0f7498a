"""The timeline of a network: when its slots, epochs and eras start."""

from consensus.calendar import Timeline
from consensus.ids import Millis
from node.network_spec.network_file import NetworkTerms


def calendar_of(terms: NetworkTerms) -> Timeline:
    """Return the timeline that a network's genesis defines."""
    timing = terms.genesis.timing
    return Timeline(Millis(terms.genesis.created), timing.slot_s * 1000, timing.hour_slots, timing.era_hours)


def era_start(terms: NetworkTerms, era: int) -> Millis:
    """Return the time at which an era of a network begins."""
    calendar = calendar_of(terms)
    return calendar.starts(era * calendar.era_hours)
