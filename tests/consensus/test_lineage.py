"""A checkpoint is accepted only if it shares its history with a block that the node trusts."""

from dataclasses import replace

import pytest

from consensus.blocks.block import read_block
from consensus.history.catchup import BlockAnswer, BlockQuestion, blocks_after_locator, without_signatures
from consensus.history.checkpoint_sync import accept, sections
from consensus.history.lineage import ConflictingHistoryError, UnlinkedHistoryError, check_lineage, last_final
from consensus.params import DEVNET
from consensus.records import pack, unpack
from tests.consensus.clusters import Cluster, verify
from tests.consensus.worlds import NETWORK

pytestmark = pytest.mark.component

ERAS = replace(DEVNET, hour_slots=4, era_hours=6, month_hours=60)


class History:
    """48 epochs of a network, with each epoch's final block and the last checkpoint."""

    def __init__(self, *, is_forged=False, founders=1):
        cluster = Cluster(founders, ERAS, rules_2_era=0)
        if is_forged:  # the founder's key signs again, and hands over to other era keys
            own = cluster.own(0)
            cluster.own = lambda _: replace(own, keys_of=cluster.keys.get, new_keys=lambda era: own.new_keys(era + 50))
            cluster.start(0, {})
        self.participant = cluster.up[0].participant
        self.finals = []
        for epoch in range(1, 49):
            cluster.run(epoch * ERAS.hour_slots)
            self.finals.append(last_final(self.participant.finalised))
        self.checkpoint = accept(cluster.spec, sections(cluster.up[0].stored), verify)

    def headers(self, *heights):
        past = self.participant.finalised.past
        return [read_block(self.participant.block(past.at(at))).header for at in range(max(heights), min(heights), -1)]


@pytest.fixture(scope="module")
def honest():
    return History()


def test_every_final_block_is_linked_by_headers_and_every_earlier_one_by_its_voters():
    history = History(founders=4)
    offered = history.checkpoint
    assert history.finals[-1].height > offered.state.height
    for trusted in history.finals:
        invited = replace(trusted, block=trusted.block[:16], voters=b"")
        check_lineage(NETWORK, offered, invited, history.headers(trusted.height, offered.state.height))
        if trusted.height <= offered.state.height:
            check_lineage(NETWORK, offered, trusted)


def test_history_signed_with_former_keys_is_refused_with_and_without_headers(honest):
    forged = History(is_forged=True)
    offered = forged.checkpoint
    for trusted in honest.finals[14:40]:
        for headers in ((), forged.headers(trusted.height, offered.state.height)):
            with pytest.raises(ConflictingHistoryError):
                check_lineage(NETWORK, offered, trusted, headers)
    newest = honest.finals[-1]
    with pytest.raises(ConflictingHistoryError):
        check_lineage(NETWORK, offered, newest, honest.headers(newest.height, offered.state.height))
    with pytest.raises(UnlinkedHistoryError):
        check_lineage(NETWORK, offered, newest, forged.headers(newest.height, offered.state.height))


def test_earlier_block_cannot_become_final_in_a_later_epoch(honest):
    offered = honest.checkpoint
    trusted = replace(honest.finals[-1], epoch=offered.point.hour - 1)
    with pytest.raises(ConflictingHistoryError):
        check_lineage(NETWORK, offered, trusted, honest.headers(trusted.height, offered.state.height))


def test_old_invitation_needs_every_header(honest):
    invited = replace(honest.finals[8], voters=b"")
    headers = honest.headers(invited.height, honest.checkpoint.state.height)
    for incomplete in ((), headers[1:], headers[:-1], headers[:3] + headers[4:]):
        with pytest.raises(UnlinkedHistoryError):
            check_lineage(NETWORK, honest.checkpoint, invited, incomplete)


def test_blocks_without_signatures_are_not_offered_for_replay(honest):
    past = honest.participant.finalised.past

    def stored(name):
        data = honest.participant.block(name)
        return without_signatures(read_block(data)) if past.height_of(name) < 10 else data

    answer = blocks_after_locator(pack(BlockQuestion((past.genesis,))), past, [past.at(past.height)], stored)
    assert unpack(BlockAnswer, answer).blocks == (stored(past.at(10)),)
    assert read_block(stored(past.at(9))).header == honest.headers(8, 9)[0]
