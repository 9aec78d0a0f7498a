"""Accounts are shown with the member who registered them, also without a daemon and after the member has left."""

from dataclasses import replace
from types import SimpleNamespace

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from consensus.ids import Address, NodeId
from consensus.members.registry import Pool, genesis_registry
from node.accounts.account_names import account_names, format_account, member_names
from node.accounts.owner_watch import watch_owners
from node.home.data_directory import Home
from node.home.peer_names import PeerNames
from node.tron.addresses import format_address
from tests.vectors.agreed import REGISTRATION

ANN, BOB, EVE = (NodeId(bytes([at]) * 32) for at in (0xA1, 0xB2, 0xE3))
OWN, FORMER, OF_BOB, OF_EVE, OF_POOL = (Address(bytes([at]) * 20) for at in range(1, 6))


def state(members, joining=None, pools=None):
    registry = genesis_registry(members, members)._replace(pools=pools or {})
    registrations = {node: replace(REGISTRATION, node=node, address=to) for node, to in (joining or {}).items()}
    at = SimpleNamespace(registry=registry, joining={}, epoch=1)
    return SimpleNamespace(checkpoint=at, happened=SimpleNamespace(registrations=registrations))


def follow(home, *states):
    """Run the daemon's task over a chain whose head has these states in turn."""
    heads, loaded = list(states), trio.Event()

    async def run():
        with trio.CancelScope() as scope:

            async def moved():
                del heads[0]
                if not heads:
                    scope.cancel()
                await wait_all_tasks_blocked()

            loaded.set()
            chain = SimpleNamespace(loaded=loaded, moved=moved, participant=SimpleNamespace(head=lambda: heads[0]))
            await watch_owners(chain, [OWN, FORMER], home.payrolls)

    trio.run(run)


@pytest.fixture
def home(tmp_path):
    return Home(tmp_path)


def test_a_member_keeps_its_name_after_it_has_left_and_the_daemon_has_restarted(home):
    founder_without_account = {ANN: Address(bytes(20))}
    follow(home, state(founder_without_account, joining={BOB: OF_BOB}), state({ANN: OWN, BOB: OF_BOB}))
    follow(home, state({ANN: OWN, EVE: OF_EVE}, pools={b"\x99" * 32: Pool((), 1, b"", OF_POOL)}))
    PeerNames(home.names).set(BOB.hex(), "Bob")
    names = account_names(home)
    assert names == {
        OWN: "this node",
        FORMER: "this node",
        OF_BOB: "Bob",
        OF_EVE: "node e3e3e3e3e3e3",
        OF_POOL: "pool 999999999999",
    }
    assert format_account(OF_BOB, names) == f"Bob ({format_address(OF_BOB)})"
    assert format_account(OF_BOB, {}) == format_address(OF_BOB)


def test_nodes_that_register_the_account_of_another_do_not_hide_its_member(home):
    others = {NodeId(bytes([at]) * 32): OF_BOB for at in range(1, 11)}
    follow(home, state({**others, BOB: OF_BOB, EVE: OWN}))
    PeerNames(home.names).set(BOB.hex(), "Bob")
    assert member_names(home)[OF_BOB] == "Bob, node 010101010101, node 020202020202 and 8 more"
    assert member_names(home)[OWN] == "this node"


def test_a_missing_directory_or_a_damaged_file_leaves_accounts_unnamed(home):
    assert account_names(Home(home.path / "absent")) == {}
    home.payrolls.mkdir()
    (home.payrolls / "members").write_text('{"own": ["12"], "nodes": {}, "pools": {}}')
    assert account_names(home) == {}
    follow(home, state({BOB: OF_BOB}))
    assert OF_BOB in account_names(home)
