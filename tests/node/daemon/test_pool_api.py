"""The pool calls of a running daemon, and their text: terms, codes, consent and refusals."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from consensus.ids import Address, Network
from consensus.machine.pool_terms import new_terms
from node.chain.pool_api import read_code, write_code
from node.commands.pool import _format_own_state, _format_pool_state, _format_terms
from node.exits import CheckFailedError, UsageError
from tests.consensus.worlds import NETWORK, key
from tests.node.control.declared import checked_call
from tests.node.sessions.test_network import Network as Nodes

ACCOUNT = Address(b"p" * 20)
OTHERS = [key(number).public for number in range(1, 65)]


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
        assert [*_format_terms(pool)][1:3] == [
            f"account    0x{daemon.opened.secrets.address.hex()}",
            "threshold  2 of 3 signers",
        ]
        facts = await call("pools")
        assert "not registered for this era" in next(_format_pool_state(facts, pool))
        late = " ".join(_format_own_state(facts | {"has_registered": True, "names_next": None}))
        assert f"works for the pool {pool['pool'][:8]} from the era after" in late
        with pytest.raises(CheckFailedError, match="pool leave"):
            await call("join_pool", code=code)
        assert [*_format_own_state(await call("leave_pool"))] == ["In this era, this node works for itself."]
        await call("join_pool", code=code)
        assert (await call("pools"))["joined"]["code"] == code
