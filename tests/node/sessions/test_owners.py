"""Limits for owners without a daemon, and the policy that a daemon derives from them and from the chain."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest.mock import Mock

import pytest

from consensus.members.tally import Credit
from node.daemon.storage_policy import storage_policy
from node.home.data_directory import Home
from node.home.settings import Config
from node.overlay.replica_protocol.replica_frames import SPACE_REFUSALS
from node.overlay.replicas.excess import HandoverState
from node.volunteering.explanations import describe_handover, describe_refusals
from node.volunteering.owners import limit_owner, owner_limits
from tests.node.overlay.replica_world import node_id
from tests.system.homes import typed, typed_here


@pytest.fixture
def home(tmp_path: Path) -> Home:
    typed_here(tmp_path / "home", "init", "--insecure-plaintext-keys")
    return Home(tmp_path / "home")


@pytest.mark.component
async def test_mistakes_change_no_limit(home: Home) -> None:
    owner, me = node_id(1).hex(), (home.path / "node-id").read_text().strip()
    await typed(home.path, "store", "limit", owner, "1.5")
    for words in ((owner, "lots"), (owner, "9999TB"), ("0" * 12, "1"), ("nobody", "1"), (me, "1")):
        await typed(home.path, "store", "limit", *words, expected=2)
    assert owner_limits(home.config()) == {node_id(1): 1_500_000_000}
    await typed(home.path, "store", "allow", owner[:12])
    assert owner_limits(home.config()) == {}


def test_concurrent_limits_are_all_saved(home: Home) -> None:
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda number: limit_owner(home, node_id(number), number), range(8)))
    assert owner_limits(home.config()) == {node_id(number): number for number in range(8)}


def test_only_witnessed_work_makes_a_contributor() -> None:
    context, state = Mock(), Mock()
    context.presence.adverts.return_value = []
    context.calendar.epoch.return_value = state.checkpoint.final.hour = 9
    state.checkpoint.configure_mock(roster=None, key_of={}, rules=3)
    state.checkpoint.tally.sums = {
        node_id(1): Credit(0, 0, epochs=10, witnessed=1000),
        node_id(2): Credit(0, 10, epochs=10, witnessed=999),
        node_id(3): Credit(5000, 0),
    }
    assert storage_policy(context, state, Config()).contributors == {node_id(1)}
    assert not storage_policy(context, None, Config()).shares_allowance(node_id(2))


def test_every_reason_has_a_message() -> None:
    assert len({*describe_handover({"bytes": 1, "reasons": [*HandoverState]})}) == 1 + len(HandoverState)
    for answer in SPACE_REFUSALS:
        (line,) = describe_refusals({node_id(number).hex(): answer.name.lower() for number in range(5)}, "ab" * 32)
        assert " and 2 more: " in line
