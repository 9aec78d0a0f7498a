"""Sandbox blocks: solidity, forks, and replay from the block file."""

import os
from pathlib import Path

import pytest

from node.exits import UnavailableError
from node.sandbox.blocks import FAUCET, FAUCET_ADDRESS, Sandbox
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
    for what in ("blocks", "places", "solid", "ms"):
        assert getattr(again, what) == getattr(stage.box, what), what
    for world, former in ((again.world, stage.box.world), (again.solid_world, stage.box.solid_world)):
        assert (world.root, world.accounts, world.factors) == (former.root, former.accounts, former.factors)
    assert os.stat(stage.path).st_size == size - 15
    again.close()
