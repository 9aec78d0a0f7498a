"""The pool calls of a running daemon, and their text: terms, codes, consent and refusals."""

from dataclasses import replace
from io import StringIO
from pathlib import Path
from typing import Any

import pytest
import trio

from consensus.ids import Address, Network
from consensus.machine.pool_terms import new_terms
from node.chain.pool_api import read_code, write_code
from node.cli import parser
from node.commands.money.pool import _format_own_state, _format_pool_state, _format_terms
from node.exits import CheckFailedError, UsageError
from node.home.data_directory import Home
from node.home.peer_names import PeerNames
from node.text.console import Console
from node.wallet.vault import Secrets
from tests.consensus.worlds import NETWORK, key
from tests.node.control.declared import checked_call
from tests.node.sessions.networks import Network as Nodes
from tests.node.sessions.networks import until

ACCOUNT = Address(b"p" * 20)
OTHERS = [key(number).public for number in range(1, 65)]
NO_NAMES = PeerNames(Path("/nonexistent"))


def test_code_of_the_largest_pool_survives_wrapping_but_not_damage_or_another_network() -> None:
    terms = new_terms(key(1), NETWORK, OTHERS[:16], 9, OTHERS, ACCOUNT)
    code = write_code(terms, NETWORK)
    assert read_code(f"{code[:70]}\n> {code[70:]}", NETWORK) == terms
    for wrong, network in ((code[:-8], NETWORK), ("é", NETWORK), ("", NETWORK), (code, Network(bytes(32)))):
        with pytest.raises(UsageError, match="incomplete or belongs to another network"):
            read_code(wrong, network)
    with pytest.raises(UsageError, match="must be a majority"):
        read_code(write_code(replace(terms, threshold=8), NETWORK), NETWORK)


@pytest.mark.component
async def test_node_is_in_one_pool_at_a_time_and_only_by_its_own_request(tmp_path: Path) -> None:
    nodes = Nodes(tmp_path)
    async with nodes.node(nodes.server) as daemon:

        async def call(name: str, **args: Any) -> Any:
            return await checked_call(daemon.control, name, args)

        others = [node.hex() for node in OTHERS]
        for args, reason in (
            ({"signers": []}, "at least one other node"),
            ({"signers": ["xyz"]}, "64 hex digits"),
            ({"signers": ["00" * 32]}, f"{'00' * 32} is not a valid public key.*typos"),
            ({"signers": others[:3], "threshold": 2}, "from 3 to 4"),
            ({"signers": others[:16]}, "at most 16 signers"),
            ({"signers": [], "members": others}, "64 members"),
        ):
            with pytest.raises(UsageError, match=reason):
                await call("create_pool", **args)
        foreign = new_terms(key(1), daemon.network, OTHERS[:2], 2, (), ACCOUNT)
        with pytest.raises(CheckFailedError, match="does not list this node"):
            await call("join_pool", code=write_code(foreign, daemon.network))
        code = write_code(replace(foreign, members=(*foreign.members, daemon.me)), daemon.network)
        assert (await call("join_pool", code=code, look=True))["account"] == ACCOUNT.hex()
        assert (await call("pools"))["joined"] is None

        pool = await call("create_pool", signers=others[:2], members=others[2:3])
        assert daemon.opened.store.peek("pool", (daemon.network,))
        assert [*_format_terms(pool, NO_NAMES)][1:3] == [
            f"account    0x{daemon.opened.secrets.address.hex()}",
            "threshold  2 of 3 signers must sign each block",
        ]
        overview = await call("pools")
        assert "not active. Once 2 of its signers have joined" in next(_format_pool_state(overview, pool, NO_NAMES))
        late = " ".join(_format_own_state(overview | {"has_registered": True, "names_next": None}))
        assert f"After that era, it works for the pool {pool['pool'][:8]}." in late
        with pytest.raises(CheckFailedError, match="pool leave"):
            await call("join_pool", code=code)
        assert [*_format_own_state(await call("leave_pool"))] == [
            "This node is not in a pool: it earns its own rewards."
        ]
        await call("join_pool", code=code)
        assert (await call("pools"))["joined"]["code"] == code


@pytest.mark.component
async def test_commands_accept_the_ids_that_members_prints(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    nodes = Nodes(tmp_path)
    async with nodes.node(nodes.server) as daemon, nodes.node(Secrets.generate()) as friend:
        await until(lambda: friend.me in daemon.peer.connected)

        def ask(_home: Path, call: Any, args: Any = None) -> Any:
            return trio.from_thread.run(checked_call, daemon.control, call.name, args or {})

        async def run(*words: str) -> str:
            args, out = parser().parse_args(words), StringIO()
            await trio.to_thread.run_sync(args.handler, args, Home(tmp_path), Console(out=out))
            return out.getvalue()

        monkeypatch.setattr(Home, "check", lambda _home: None)
        monkeypatch.setattr("node.commands.money.pool.ask", ask)
        monkeypatch.setattr("node.commands.money.explain.ask", ask)
        with pytest.raises(UsageError, match=r"no known node has the ID 0{12}: check it for typos"):
            await run("pool", "create", "0" * 12)
        with pytest.raises(UsageError, match="is not a node ID"):
            await run("pool", "create", "alice")
        with pytest.raises(UsageError, match=r"number of signers.* from 1 to 16"):
            await run("pool", "create", "--threshold", "0")
        assert f"member     {friend.me.hex()}" in await run("pool", "create", "--member", friend.me.hex()[:12])
        await run("pool", "leave")
        assert "Members still store replicas for each other" in await run("pool", "create", friend.me.hex()[:12])
        assert f"signer     {friend.me.hex()}" in await run("pool", "show")
        assert f"node        {friend.me.hex()}" in await run("explain", friend.me.hex()[:12])


@pytest.mark.parametrize(
    ("is_active", "is_renewed", "state", "own"),
    [
        (False, True, "becomes active at 2027-01-15", "itself until 2027-01-15 08:00:00 UTC, and then for the pool"),
        (True, True, "active, and is renewed", "This node works for the pool abababab."),
        (True, False, "active until 2027-01-15", "This node works for the pool abababab."),
    ],
)
def test_show_says_when_a_pool_is_active(is_active: bool, is_renewed: bool, state: str, own: str) -> None:
    pool: Any = {"pool": "ab" * 32, "expelled": False, "threshold": 2, "signers": [], "registered_next": is_renewed}
    overview: Any = {"node": "", "joined": pool, "pools": [pool] * is_active, "next_era": 1_800_000_000_000}
    overview |= {"works_for": pool["pool"] if is_active else None, "has_registered": False}
    assert state in next(_format_pool_state(overview, pool, NO_NAMES))
    assert own in next(_format_own_state(overview))
