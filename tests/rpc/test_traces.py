"""debug_traceTransaction replays a transaction exactly as it executed in its block."""

from itertools import pairwise
from typing import Any

import pytest

from consensus.blocks.block import GENESIS_PAYLOAD
from consensus.blocks.payload import EMPTY_LIST, PayloadAttributes
from consensus.ids import Digest
from consensus.rewards.facts import REWARD, BlockReward, Facts, facts_proof, facts_root
from node.chain.contract_calls import Order, calldata, mint, open_session
from node.chain.engine import Engine
from node.chain.execution.evm import Evm
from node.chain.execution.genesis import ADDRESSES, ChainSpec
from node.chain.execution.rows import MemoryRows
from node.chain.execution.transactions import hash_of, sign
from node.chain.execution.worker_protocol import encode_terms
from node.ethereum.secp256k1 import address_of
from tests.consensus.worlds import named

pytestmark = pytest.mark.component

SECRET = b"\1" * 32
ME = address_of(SECRET)
SPEC = ChainSpec(1_280, 1_800_000_000, (ME,), 5)


def chain() -> tuple[Engine, list[bytes]]:
    """Build a block that opens a session, opens it again (which reverts), and mints a reward."""
    engine = Engine(Evm(MemoryRows(), SPEC), SPEC)
    payout = BlockReward(1, ME, 7)
    summary = Facts(named(1), payout, EMPTY_LIST, EMPTY_LIST)
    siblings = facts_proof(summary, REWARD)
    terms = PayloadAttributes(GENESIS_PAYLOAD, 2, named(2), ME, facts_root(summary), (), None, ())
    orders: list[Order] = [
        open_session(b"u" * 16, bytes(32), bytes(32)),
        open_session(b"u" * 16, bytes(32), bytes(32)),
        mint(payout, SPEC.time_of(2), siblings),
    ]
    sent = [sign(SECRET, SPEC.chain_id, nonce, one.to, one.data, one.gas) for nonce, one in enumerate(orders)]
    name, payload = engine.verbs["build"](encode_terms(terms), sent)
    engine.verbs["judge"](encode_terms(terms), name, payload)
    engine.verbs["follow"](name)
    return engine, [hash_of(one) for one in sent]


def trace(engine: Engine, name: bytes, options: Any = None) -> Any:
    return engine._ethereum.answer(
        "debug_traceTransaction", ["0x" + name.hex(), *([] if options is None else [options])]
    )


def receipt(engine: Engine, name: bytes) -> Any:
    return engine._ethereum.answer("eth_getTransactionReceipt", ["0x" + name.hex()])


CALLS = {"tracer": "callTracer"}


def test_call_frame_gas_matches_receipt() -> None:
    engine, (opening, _, _) = chain()
    traced = trace(engine, opening, CALLS)
    assert (traced["type"], traced["from"], traced["value"]) == ("CALL", "0x" + ME.hex(), "0x0")
    assert traced["to"] == "0x" + ADDRESSES["LucidAnchors"].hex()
    assert traced["input"].startswith(
        "0x" + calldata("LucidAnchors", "open", bytes(16), bytes(32), bytes(32))[:4].hex()
    )
    assert (traced["gas"], traced["gasUsed"]) == (hex(75_000), receipt(engine, opening)["gasUsed"])
    assert "calls" not in traced
    assert "error" not in traced
    assert len(traced["output"]) == 2 + 64


def test_reverted_call_has_error_and_reason_in_output() -> None:
    engine, (_, again, _) = chain()
    traced = trace(engine, again, CALLS)
    assert traced["error"] == "execution reverted"
    assert traced["output"][2:10] == engine_selector("SessionExists(bytes32)")
    assert receipt(engine, again)["status"] == "0x0"


def engine_selector(spelled: str) -> str:
    from consensus.ids import keccak256

    return keccak256(spelled.encode())[:4].hex()


def test_default_tracer_logs_each_step_with_gas_cost() -> None:
    engine, (opening, again, minting) = chain()
    for name, ok in ((opening, True), (again, False), (minting, True)):
        traced, frame = trace(engine, name), trace(engine, name, CALLS)
        assert (traced["failed"], hex(traced["gas"])) == (not ok, receipt(engine, name)["gasUsed"])
        assert traced["returnValue"] == frame["output"]
        steps = traced["structLogs"]
        own = [step for step in steps if step["depth"] == 1]
        assert (own[-1]["op"] == "REVERT") is not ok
        inner = int(frame["gas"], 16) - own[0]["gas"] + sum(step["gasCost"] for step in own)
        back = [after["gas"] - (step["gas"] - step["gasCost"]) for step, after in pairwise(own)]
        assert inner - sum(back) == traced["gas"]
        assert all(gas == 0 or step["op"].endswith("CALL") for gas, step in zip(back, own, strict=False))
        assert max(step["depth"] for step in steps) == (2 if "calls" in frame else 1)
    written = [step for step in trace(engine, opening)["structLogs"] if step["op"] == "SSTORE"]
    slot, value = written[0]["stack"][-1], written[0]["stack"][-2]
    assert int(written[0]["storage"]["0x" + int(slot, 16).to_bytes(32, "big").hex()], 16) == int(value, 16)
    assert "stack" not in trace(engine, opening, {"disableStack": True})["structLogs"][0]
    assert len(trace(engine, opening, {"limit": 7})["structLogs"]) == 7


def test_inner_calls_are_nested_in_frame() -> None:
    engine, (_, _, minting) = chain()
    traced = trace(engine, minting, CALLS)
    kinds = [(one["type"], one["from"], one["to"]) for one in traced["calls"]]
    minter, token = ("0x" + ADDRESSES[name].hex() for name in ("RewardMinter", "LucidToken"))
    beacon = "0x000f3df6d732807ef1319fb7b8bb8522d0beac02"
    assert kinds == [("STATICCALL", minter, beacon), ("CALL", minter, token)]
    assert traced["calls"][0]["output"] != "0x"
    assert "value" not in traced["calls"][0]
    assert receipt(engine, minting)["status"] == "0x1"


def test_unsupported_tracer_and_unknown_transaction_errors_differ() -> None:
    engine, (opening, *_) = chain()
    for options, sentence in (
        ({"tracer": "prestateTracer"}, "prestateTracer"),
        (CALLS | {"tracerConfig": {"withLog": True}}, "withLog"),
    ):
        with pytest.raises(Exception, match=sentence):
            engine._ethereum.answer("debug_traceTransaction", ["0x" + opening.hex(), options])
    with pytest.raises(Exception, match="transaction not found"):
        trace(engine, bytes(32))
    with pytest.raises(KeyError):
        engine._evm.rerun_transaction(Digest(named(9)), 0)
