"""Pruning a growing chain to a window does not affect later blocks, even with concurrent readers or failures."""

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import Mock

import pytest

from consensus.ids import Digest, keccak256
from node.chain import pruning, worker
from node.chain.contract_calls import open_session
from node.chain.execution.accounts import values
from node.chain.execution.evm import Evm, Grant
from node.chain.execution.rows import MemoryRows
from node.chain.execution.transactions import sign
from node.chain.jsonrpc.methods import EthereumMethods
from node.chain.jsonrpc.views import RpcError
from node.chain.pruning import ChainPruner
from node.chain.voting.token_holders import accounts_in, blocks_between
from node.ethereum.secp256k1 import address_of
from node.runtime.worker_frames import WorkerCall
from node.store.chainrows import LmdbRows, open_rows
from pipeline.child_messages import dump_message
from tests.node.chain.branches import ME
from tests.node.chain.busy_blocks import SECRETS, SPEC, append_block, attributes
from tests.node.chain.governance_hall import Hall

pytestmark = pytest.mark.component
FIRST, ACCOUNTS = 8, 10
READER = """
import sys, lmdb
with lmdb.open(sys.argv[1], readonly=True) as env, env.begin() as txn:
    print(len([*txn.cursor()]), flush=True)
    sys.stdin.read()
"""


@pytest.fixture
def rows(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[LmdbRows]:
    monkeypatch.setattr(pruning, "LEAST_BYTES", 0)
    monkeypatch.setattr(pruning, "SLICE_ROWS", 40)
    with open_rows(tmp_path, map_bytes=1 << 26) as opened:
        yield opened


def grow_chain(evm: Evm, height: int) -> Digest:
    name = append_block(evm, evm.genesis, 1, *(Grant(address_of(secret), 10**8) for secret in SECRETS))
    for slot in range(2, height + 1):
        name = append_block(evm, name, slot, calls=1)
    evm.follow(name)
    return name


def test_blocks_during_and_after_pruning_match_unpruned_chain(rows: LmdbRows, tmp_path: Path) -> None:
    evm, whole = Evm(rows, SPEC), Evm(MemoryRows(), SPEC)
    head = grow_chain(evm, 12)
    assert grow_chain(whole, 12) == head
    side = append_block(evm, evm.canonical_hash(11) or head, 20)  # a side branch that becomes the head during the copy
    pruned, before, slot = ChainPruner(evm, rows), rows.size(), 21
    assert pruned.pause_s is None
    assert pruned.request(FIRST, ACCOUNTS) == before
    parent = side
    with subprocess.Popen([sys.executable, "-c", READER, str(tmp_path)], stdin=-1, stdout=-1) as reader:
        assert reader.stdin is not None
        assert reader.stdout is not None
        assert reader.stdout.readline()
        while pruned.pause_s != pruning.READERS_S:  # the database is not replaced while a reader has it open
            pruned.work()
            if slot < 25:
                parent, slot = append_block(evm, parent, slot, calls=1), slot + 1
                evm.follow(parent)
        assert evm.canonical_hash(1) is not None
        reader.stdin.close()
    pruned.work()
    assert pruned.pause_s is None
    assert rows.size() < before
    height = evm.header(evm.head).block_number
    assert [evm.canonical_hash(number) is not None for number in (1, FIRST - 1, FIRST, height)] == [
        False,
        False,
        True,
        True,
    ]
    for number in range(ACCOUNTS, height + 1):
        name = evm.canonical_hash(number) or head
        assert [*values(rows.get(name) or b"", name, rows.get)]  # no value is missing
    for at in range(11, height + 1):
        payload = evm.payload(evm.canonical_hash(at) or head)
        assert payload is not None
        whole.execute(*whole.attributes_of(payload), payload)
    again = Evm(rows, SPEC)
    for slot_ in (30, 31):
        following = append_block(whole, parent, slot_, calls=2)
        assert append_block(again, parent, slot_, calls=2) == following
        parent = following
    assert blocks_between(evm, 0, 2**40)[3] == FIRST
    rpc = EthereumMethods(evm, SPEC.chain_id, "")
    has = rpc.answer("eth_capabilities", [])
    assert [int(has[part]["oldestBlock"], 16) for part in ("blocks", "state")] == [FIRST, ACCOUNTS]
    account = "0x" + address_of(SECRETS[0]).hex()
    assert rpc.answer("eth_getBalance", [account, "earliest"]) == "0x0"
    assert int(rpc.answer("eth_getBalance", [account, hex(ACCOUNTS)]), 16) > 0
    with pytest.raises(RpcError, match="missing trie node"):
        rpc.answer("eth_getBalance", [account, hex(FIRST)])


def test_transaction_is_found_after_side_branch_with_it_is_pruned(rows: LmdbRows) -> None:
    evm = Evm(rows, SPEC)
    parent = grow_chain(evm, 3)
    call = open_session(bytes(16), bytes(32), bytes(32))
    sent = sign(SECRETS[0], SPEC.chain_id, evm.at(parent).nonce(address_of(SECRETS[0])), call.to, call.data, call.gas)
    names = []
    for slot in (4, 5):  # both branches contain the transaction; the first is abandoned
        name, payload = evm.build(parent, attributes(slot), [sent])
        evm.execute(parent, attributes(slot), payload)
        names.append(name)
    evm.follow(names[1])
    pruned = ChainPruner(evm, rows)
    pruned.request(2, 2)
    while pruned.pause_s is not None:
        pruned.work()
    assert evm.payload(names[0]) is None
    location = evm.locate(keccak256(sent))
    assert location is not None
    assert location.name == names[1]


def test_lucid_recipients_from_before_window_stay_known(rows: LmdbRows) -> None:
    hall = Hall()
    for slot, account in enumerate((ME, address_of(SECRETS[3]), ME), 1):
        hall.earn(slot, account, 5)
    rows.commit(hall.evm._rows._rows.rows.items())  # type: ignore[attr-defined]
    evm = Evm(rows, SPEC)
    height = evm.header(evm.head).block_number
    known = accounts_in(evm, 0, height)[0]
    for first in (height - 1, height):  # also after a second pruning
        pruned = ChainPruner(evm, rows)
        rows.commit([(pruning.SIZE, None)])
        pruned.request(first, height)
        while pruned.pause_s is not None:
            pruned.work()
        assert evm.canonical_hash(first - 1) is None
        assert accounts_in(evm, first, height)[0] == known == sorted([ME, address_of(SECRETS[3])])


def test_full_disk_leaves_chain_unchanged(rows: LmdbRows, monkeypatch: pytest.MonkeyPatch) -> None:
    evm = Evm(rows, SPEC)
    grow_chain(evm, 3)
    pruned = ChainPruner(evm, rows)

    def full(_rows: object) -> None:
        raise OSError("no space left")

    monkeypatch.setattr(rows, "add_to_successor", full)
    pruned.request(3, 3)
    pruned.work()
    assert pruned.pause_s is None
    assert evm.canonical_hash(1) is not None
    monkeypatch.setattr("node.store.chainrows.has_space", lambda *_: False)
    pruned.request(3, 3)
    assert pruned.pause_s is None


def test_compressed_blocks_read_the_same_and_survive_the_next_pruning(rows: LmdbRows) -> None:
    evm = Evm(rows, SPEC)
    grow_chain(evm, 24)
    names = [evm.canonical_hash(number) for number in range(25)]

    def read() -> list[object]:
        return [(evm.header(name), evm.payload(name), evm.receipts(name), evm.has_anchors(name)) for name in names]

    before, sizes = read(), []
    for is_compressed in (False, True, True):
        rows.commit([(pruning.SIZE, None)])
        pruner = ChainPruner(evm, rows)
        pruner.request(0, 24, is_compressed)
        while pruner.pause_s is not None:
            pruner.work()
        assert rows.get(pruning.SIZE) is not None
        assert read() == before
        sizes.append(rows.size())
    assert sizes[0] - 24 * 1_000 > sizes[1] == sizes[2]
    append_block(Evm(rows, SPEC), evm.head, 30, calls=1)


def test_pruning_that_waits_for_a_reader_ends_although_requests_keep_arriving(monkeypatch: pytest.MonkeyPatch) -> None:
    now, arrivals, attempts = 0.0, [0.3 * number for number in range(1, 13)], []

    def select(_read: object, _write: object, _errors: object, timeout: float) -> tuple[bool]:
        nonlocal now
        now = min(now + timeout, arrivals[0])
        return (now == arrivals[0],)

    def receive(_most: int) -> bytes:
        del arrivals[0]
        return dump_message(WorkerCall(1, "head", []), is_binary=True) if arrivals else b""

    monkeypatch.setattr(worker, "select", select)
    monkeypatch.setattr(worker, "monotonic", lambda: now)
    pruner = Mock(pause_s=pruning.READERS_S, work=lambda: attempts.append(now))
    worker.serve(Mock(recv=receive), Mock(verbs={"head": list}), Mock(is_holding=False), pruner)
    assert attempts == pytest.approx([1, 2, 3], abs=0.1)
