"""Sandbox blocks: solidity, forks, and replay from the block file."""

import os
from itertools import pairwise
from pathlib import Path
from unittest.mock import Mock

import pytest

from node.exits import UnavailableError
from node.testbed.sandbox.blocks import FAUCET, FAUCET_ADDRESS, MAINNET_HEIGHT, Sandbox
from node.testbed.sandbox.ledger import execute
from node.tron.transactions import TrxTransfer
from tests.node.sandbox.stage import PEOPLE, TRX, Stage


def test_a_transaction_is_in_the_next_block_and_solid_some_blocks_later(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "blocks", lag=2)
    one = stage.signed(TrxTransfer(FAUCET_ADDRESS, PEOPLE[0], TRX), FAUCET)
    assert stage.broadcast(one) == ""
    assert stage.broadcast(one).startswith("DUP_TRANSACTION_ERROR")
    assert stage.outcome(one) == stage.account(PEOPLE[0]) == {}
    stage.box.mine()
    for _ in range(2):
        assert stage.outcome(one)["blockNumber"] == 1
        assert stage.account(PEOPLE[0])["balance"] == TRX
        assert stage.outcome(one, solid=True) == stage.account(PEOPLE[0], solid=True) == {}
        stage.box.mine()
    assert stage.outcome(one, solid=True)["blockNumber"] == 1
    assert stage.account(PEOPLE[0], solid=True)["balance"] == TRX
    assert stage.broadcast(one).startswith("DUP_TRANSACTION_ERROR")


def test_fork_reverts_only_non_solid_blocks(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "blocks", lag=2)
    stage.fund(PEOPLE[0])
    one = stage.signed(TrxTransfer(FAUCET_ADDRESS, PEOPLE[1], TRX), FAUCET)
    stage.broadcast(one)
    stage.box.mine()
    stage.box.mine()
    lost, solid = stage.box.head, stage.box.solid
    with pytest.raises(ValueError, match="2 are not solid"):
        stage.box.fork(3)
    stage.box.fork(2)
    assert stage.outcome(one) == stage.account(PEOPLE[1]) == {}
    assert stage.box.solid == stage.box.head == solid
    stage.ms += 3_000
    stage.box.mine()
    assert stage.broadcast(one) == ""  # its reference block still exists
    assert stage.box.mine().number == lost.number
    assert stage.box.head.id != lost.id
    assert stage.outcome(one)["blockNumber"] == lost.number


def test_expired_transaction_is_never_included(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "blocks")
    one = stage.signed(TrxTransfer(FAUCET_ADDRESS, PEOPLE[0], TRX), FAUCET)
    stage.box.is_held = True
    assert stage.broadcast(one) == ""
    stage.box.warp(60_001)
    stage.box.is_held = False
    assert stage.box.mine().transactions == ()
    assert stage.broadcast(one).startswith("TRANSACTION_EXPIRATION_ERROR")


def test_state_is_replayed_from_the_file(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "blocks")
    stage.fund(*PEOPLE[:3])
    stage.box.fork(1)
    stage.box.warp(50_000)
    stage.box.set_factor(PEOPLE[0], 100)
    stage.fund(PEOPLE[3])
    with pytest.raises(UnavailableError, match="another sandbox"):
        Sandbox(stage.path, lambda: stage.ms)
    stage.box.close()
    with stage.path.open("ab") as file:
        file.write(b'["block", 18000')  # partial line from a killed writer
    size = os.stat(stage.path).st_size
    again = Sandbox(stage.path, lambda: stage.ms, 2)
    for what in ("blocks", "locations", "solid", "ms"):
        assert getattr(again, what) == getattr(stage.box, what), what
    for world, former in ((again.world, stage.box.world), (again.solid_world, stage.box.solid_world)):
        assert (world.root, world.accounts, world.factors) == (former.root, former.accounts, former.factors)
    assert os.stat(stage.path).st_size == size - 15
    again.close()


def test_high_chain_is_linked_and_survives_a_restart(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "blocks", height=MAINNET_HEIGHT)
    box = stage.box
    stage.fund(PEOPLE[0])
    before = box.ms
    box.skip(864_000)
    assert box.ms - before == 30 * 86_400_000
    box.set_parameter("getMemoFee", 0)
    stage.fund(PEOPLE[1])
    assert (box.head.number, box.solid.number) == (MAINNET_HEIGHT + 864_002, MAINNET_HEIGHT + 864_000)
    for edge in (4, MAINNET_HEIGHT - 7_200, MAINNET_HEIGHT, box.head.number - 4):
        for older, newer in pairwise(map(box.block, range(edge - 4, edge + 5))):
            assert (newer.number, newer.parent) == (older.number + 1, older.id)
            assert newer.ms > older.ms
    box.close()
    again = Sandbox(stage.path, lambda: stage.ms, 2, MAINNET_HEIGHT)
    assert (again.blocks, again.ms, again.world.parameters) == (box.blocks, box.ms, box.world.parameters)
    again.close()


def test_low_chain_cannot_be_resumed_as_a_high_one(tmp_path: Path) -> None:
    Stage(tmp_path / "blocks").box.close()
    with pytest.raises(UnavailableError, match="did not start at height 88,000,000"):
        Stage(tmp_path / "blocks", height=MAINNET_HEIGHT)


def test_pool_executed_once_gives_the_blocks_of_a_replay(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    stage = Stage(tmp_path / "blocks")
    executed = Mock(wraps=execute)
    monkeypatch.setattr("node.testbed.sandbox.blocks.execute", executed)
    for person in PEOPLE:
        assert stage.broadcast(stage.signed(TrxTransfer(FAUCET_ADDRESS, person, TRX), FAUCET)) == ""
        stage.ms += 400
    assert len(stage.box.mine().transactions) == executed.call_count == len(PEOPLE)
    stage.box.close()
    again = Sandbox(stage.path, lambda: stage.ms, 2)
    assert again.blocks == stage.box.blocks
    assert (again.world.root, again.world.accounts) == (stage.box.world.root, stage.box.world.accounts)
    again.close()
