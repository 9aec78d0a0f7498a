"""The sandbox answers as a running java-tron 4.8.0 did, in every field that Lucid reads."""

import ast
from pathlib import Path

import pytest

from node.testbed.sandbox import blocks
from node.testbed.sandbox.blocks import FAUCET_ADDRESS
from node.tron import responses, routers, transactions
from node.tron.addresses import parse
from node.tron.messages import TRANSACTION
from node.tron.transactions import ContractCall, Delegate, FreezeTrx, Staked, TrxTransfer, deployed_at, txid
from tests.node.sandbox.recordings import KEYS, Replay, recorded

pytestmark = pytest.mark.component

SCENARIO = recorded("scenario")
TOKEN = parse("41e39fac66b428c380d7dc4c5cb46738553872b095")
FACTOR = 34_000
EXPLAINED = {
    1: "IDs of blocks",
    80: "the instruction at which",
    90: "the chain's ID",
    111: "`CREATE`",
    114: "precompiled contracts",
    211: "Block 0",
    212: "malformed request",
}
"""The exchanges of the scenario that differ, and the words with which the sandbox's README names each."""


def draft_in(exchange):
    return transactions.read(TRANSACTION.FromString(bytes.fromhex(exchange["request"]["transaction"])).raw)


def replay_all(replay, exchanges, between=None):
    """Replay exchanges, with the blocks that their receipts show and the steps that `between` has for a position."""
    receipts = {one["response"]["id"]: one["response"] for one in exchanges if "contractResult" in one["response"]}
    for at, exchange in enumerate(exchanges):
        (between or {}).get(at, int)()
        response = exchange["response"] if isinstance(exchange["response"], dict) else {}
        if receipt := receipts.get(response.get("txid")):
            parent_ms = receipt["blockTimeStamp"] - 3_000
            replay.mine_until(receipt["blockNumber"] - 1, parent_ms)
        if "txid" in response:
            replay.ms = replay.box.head.ms + 3_000
        elif "receipt" in response:
            replay.mine_until(response["blockNumber"], response["blockTimeStamp"])
        replay.compare(at, exchange)


@pytest.fixture(scope="module")
def scenario(tmp_path_factory):
    return replay_scenario(tmp_path_factory.mktemp("tron"))


def replay_scenario(folder):
    replay = Replay(folder / "blocks", 1_799_080_113_000)

    def set_factor(factor):
        replay.box.set_factor(bytes.fromhex(replay.ours[TOKEN.hex()]), factor)

    between = {
        1: lambda: replay.mine_until(12, 1_799_080_149_000),
        54: lambda: set_factor(FACTOR),
        129: lambda: replay.mine_until(57, 1_799_080_287_000),
        187: lambda: replay.mine_until(71, 1_799_123_532_000),
        191: lambda: replay.mine_until(74, 1_799_166_744_000),
        189: lambda: set_factor(0),
        205: lambda: replay.mine_until(85, 1_800_376_440_000),
    }
    replay_all(replay, SCENARIO, between)
    return replay


def unexplained(replay, explained=()):
    return {(at, field): values for (at, field), values in replay.differences.items() if at not in explained}


def test_scenario_differs_only_where_the_readme_says(scenario):
    assert unexplained(scenario, EXPLAINED) == {}
    assert {at for at, _ in scenario.differences} == EXPLAINED.keys()
    readme = " ".join((Path(blocks.__file__).parent / "README.md").read_text().split())
    assert [words for words in EXPLAINED.values() if words not in readme] == []
    assert [field for at, field in scenario.differences if at == 1] == ["blockID"]


def test_comparison_notices_the_rules_of_0_7_0(tmp_path, monkeypatch):
    monkeypatch.setattr(blocks, "RULES", 1)
    fields = {field for _, field in unexplained(replay_scenario(tmp_path), EXPLAINED)}
    assert {"energy_used", "EnergyUsed", "create_time", "latest_opration_time"} <= fields


def test_resent_change_of_permissions(tmp_path):
    exchanges = recorded("rebroadcast")
    draft = draft_in(exchanges[0])
    replay = Replay(tmp_path / "blocks", draft.now_ms - 3_000 * int.from_bytes(draft.ref[:2]))
    account = next(account for account in KEYS if account != FAUCET_ADDRESS)
    replay.alias(draft.operation.owner, account)
    replay.execute(TrxTransfer(FAUCET_ADDRESS, account, 110_000_000))
    replay.mine_until(int.from_bytes(draft.ref[:2]), draft.now_ms)
    replay_all(replay, exchanges)
    assert (exchanges[1]["response"]["code"], replay.differences) == ("SIGERROR", {})


def test_fractional_stake(tmp_path):
    exchanges = recorded("fractional_stake")
    call = draft_in(exchanges[9]).operation
    replay = Replay(tmp_path / "blocks", 1_799_080_605_000)
    token = deployed_at(replay.execute(draft_in(SCENARIO[2]).operation), FAUCET_ADDRESS)
    replay.alias(call.contract, token)
    replay.execute(FreezeTrx(FAUCET_ADDRESS, 100_000_000_000, Staked.ENERGY))
    replay.mine_until(12, 1_799_080_641_000)
    replay.ms += 3_000
    replay.execute(TrxTransfer(FAUCET_ADDRESS, call.owner, 7_927_500))
    replay.execute(ContractCall(FAUCET_ADDRESS, token, routers.call("transfer(address,uint256)", call.owner, 10**9)))
    replay.execute(Delegate(FAUCET_ADDRESS, Staked.ENERGY, 5_000_900_000, call.owner))
    replay.mine_until(20, 1_799_080_665_000)
    replay.box.set_factor(token, FACTOR)
    replay_all(replay, exchanges, {11: lambda: replay.mine_until(22, 1_799_080_671_000)})
    assert replay.differences == {}
    assert (
        responses.account_in({}, exchanges[3]["response"]).energy
        == exchanges[10]["response"]["receipt"]["energy_usage"]
    )


def test_endless_loop(tmp_path):
    simulated, receipt = recorded("out_of_time")
    replay = Replay(tmp_path / "blocks", 1_799_080_608_000)
    loop = deployed_at(replay.execute(draft_in(SCENARIO[78]).operation), FAUCET_ADDRESS)
    replay.alias(parse(simulated["request"]["contract_address"]), loop)
    replay.mine_until(10, 1_799_080_638_000)
    replay.compare("simulated", simulated)
    replay.ms += 3_000
    replay.ours[receipt["request"]["value"]] = txid(
        replay.execute(ContractCall(FAUCET_ADDRESS, loop, b""), 15 * 10**9)
    ).hex()
    replay.mine_until(11, 1_799_080_641_000)
    replay.compare("receipt", receipt)
    assert replay.differences.keys() <= {("simulated", "result.message"), ("receipt", "resMessage")}


def test_settings_of_a_node(tmp_path):
    closed, _, _, *disabled, without_peers = recorded("settings")
    replay = Replay(tmp_path / "blocks", 1_799_080_608_000)
    replay.front.change({"history_queries": False, "disabled": "getaccount broadcasthex"})
    replay_all(replay, [closed, *disabled])
    replay.front.change({"disabled": "", "has_peers": False})
    replay.compare("without peers", without_peers)
    assert replay.differences == {}


def test_comparison_covers_every_field_that_the_parsers_name(scenario):
    named = set()
    for node in ast.walk(ast.parse(Path(responses.__file__).read_text())):
        match node:
            case ast.Call(
                func=ast.Name(id="number" | "quantity" | "part" | "rows"), args=[_, ast.Constant(value=name)]
            ):
                named.add(name)
            case ast.Call(func=ast.Attribute(attr="get"), args=[ast.Constant(value=name), *_]):
                named.add(name)
    assert len(named) > 60
    # "events" is the parser's own name for a list. No recording fetches a contract call from its block, and
    # test_clients.py has tronweb and tronpy check that form.
    assert named - scenario.fields == {"events", "parameter", "contract_address"}
