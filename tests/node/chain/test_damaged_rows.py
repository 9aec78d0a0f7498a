"""Damaged chain rows are reported as a local fault, and never make a block invalid."""

from random import Random

import pytest

from consensus.blocks.block import block_id, read_block
from consensus.blocks.compression import compress
from consensus.history.catchup import BlockAnswer
from consensus.history.stored_blocks import StoredBlocks
from consensus.records import pack
from node.chain.contract_calls import open_session
from node.chain.execution import index
from node.chain.execution.evm import MISSING_STATE, Attributes, Evm, Grant
from node.chain.execution.genesis import ChainSpec
from node.chain.execution.rows import MemoryRows
from node.chain.execution.transactions import sign
from node.chain.voting.token_holders import balances
from node.ethereum.secp256k1 import address_of
from node.store.chainrows import bundle, open_rows
from node.store.damage_reports import DatabaseDamagedError
from tests.consensus.worlds import NETWORK, ChainBuilder, named

pytestmark = pytest.mark.component

SPEC = ChainSpec(1_280, 1_800_000_000, (), 5)
SECRET = b"\1" * 32
ME = address_of(SECRET)


def attributes(slot):
    return Attributes(SPEC.time_of(slot), named(slot), ME, named(100 + slot), (Grant(ME, 10**9),))


def grow(rows):
    """Store blocks with no, one and two transactions, and return the EVM."""
    evm = Evm(rows, SPEC)
    for slot, nonces in enumerate(((), (0,), (1, 2)), 1):
        orders = {nonce: open_session(bytes([nonce]) * 16, bytes(32), bytes(32)) for nonce in nonces}
        sent = [sign(SECRET, SPEC.chain_id, nonce, order.to, order.data, order.gas) for nonce, order in orders.items()]
        name, payload = evm.build(evm.head, attributes(slot), sent)
        assert len(evm.execute(evm.head, attributes(slot), payload).receipts) == len(sent)
        evm.follow(name)
    return evm


def flipped(row, dice):
    return (int.from_bytes(row) ^ 1 << dice.randrange(8 * len(row))).to_bytes(len(row))


def test_flipped_bit_is_reported_in_every_checked_row(tmp_path):
    dice = Random(1)
    with open_rows(tmp_path, map_bytes=1 << 24) as rows:
        grow(rows)
        evm = Evm(rows, SPEC)
        keys = [index.HEAD, evm.header(evm.head).state_root]
        for number in (1, 2, 3):
            name = evm.canonical_hash(number)
            keys += [index.number_key(number), index.payload_key(name), index.receipts_key(name), name]
        for key in keys:
            intact = evm.node(key)
            for _ in range(10 if len(intact) > 1 else 0):  # other encodings of "no receipts" mean the same
                rows.commit([(key, flipped(intact, dice))])
                with pytest.raises(DatabaseDamagedError):
                    evm.node(key)
            rows.commit([(key, intact)])
        packed = bundle(name, {key: evm.node(key) for key in keys[-3:]})[name]
        rows.commit([(name, packed[:-9])])
        with pytest.raises(DatabaseDamagedError):
            evm.header(name)


def test_missing_state_is_neither_an_invalid_block_nor_an_empty_balance():
    rows = MemoryRows()
    evm = grow(rows)
    parent = evm.canonical_hash(2)
    del rows.rows[evm.header(parent).state_root]
    with pytest.raises(MISSING_STATE):
        evm.execute(parent, attributes(3), evm.payload(evm.head))
    with pytest.raises(MISSING_STATE):
        balances(evm, parent, 2, [ME])


def test_damaged_block_is_withheld_and_replaced_only_by_the_same_block():
    builder = ChainBuilder(2)
    block, other = (builder.block(builder.genesis, slot) for slot in (1, 2))
    name = block_id(block.header, NETWORK)
    for damaged in (compress(pack(block))[:-1], pack(other)):
        rows = {name: damaged}
        blocks = StoredBlocks(lambda _table, key, rows=rows: rows.get(key), NETWORK)
        assert blocks.read("blocks", name) is None
        (row,) = blocks.replace(pack(BlockAnswer((pack(other), pack(block)))))
        rows[name] = row.value
        assert read_block(blocks.read("blocks", name)).header == block.header
        assert (blocks.damaged, blocks.discovered) == ({}, 1)
