"""The terms of a sandbox network with one founder."""

from consensus.ids import Millis, NodeId
from consensus.params import LeaderRule
from consensus.signing import KeyPair
from node.network_spec.network_file import TIMINGS, Carrier, Genesis, Mode, NetworkTerms

AUTHOR = KeyPair.from_seed(bytes(32))
ME = NodeId(AUTHOR.public)
GENESIS = Genesis(
    "club", Mode.SANDBOX, ME, Millis(1), TIMINGS[Mode.SANDBOX], LeaderRule.SORTITION, (ME,), 0, Carrier.TOR
)
TERMS = NetworkTerms(GENESIS, 1, Millis(1), ())
