"""Data directories in a network that has payouts."""

from pathlib import Path

from consensus.ids import Millis, NodeId
from consensus.params import LeaderRule
from consensus.signing import KeyPair
from node.home.data_directory import Home
from node.network_spec.network_file import TIMINGS, Carrier, Genesis, Mode, PayingTerms, seal_terms, write_file
from node.network_spec.payout_config import Payouts


def home_with_payouts(folder: Path, payouts: Payouts) -> Home:
    """Create a data directory in a network with these payout settings."""
    home, author = Home(folder), KeyPair.from_seed(b"\x31" * 32)
    me = NodeId(author.public)
    genesis = Genesis(
        "club", Mode.DEVNET, me, Millis(0), TIMINGS[Mode.DEVNET], LeaderRule.SORTITION, (me,), 0, Carrier.LOOPBACK
    )
    home.create()
    home.network.write_text(write_file(seal_terms(PayingTerms(genesis, 1, Millis(0), (), payouts), author), []))
    return home
