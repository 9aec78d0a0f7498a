"""What a node reports about the finality of a club."""

from consensus.calendar import Timeline
from consensus.ids import Millis
from node.daemon.voter_status import finality_status
from node.network_spec.calls import FinalityStatus
from tests.consensus.clubs import Club

CALENDAR = Timeline(Millis(0), 120_000, 30, 168)


def finality(club: Club, number: int) -> FinalityStatus:
    return finality_status(club.up[number].participant, CALENDAR)
