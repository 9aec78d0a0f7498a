"""On-chain claims about stored replicas and passed challenges: only valid ones, once, from the registered account."""

from collections.abc import Callable
from dataclasses import replace
from types import SimpleNamespace
from typing import Any, Final

import pytest

from consensus.ids import Address, Digest, Millis, NodeId, SessionId
from consensus.members.registry import Member, registry_of
from consensus.replicas.deposits import Deposit
from consensus.replicas.placement import REPLICAS
from consensus.replicas.session_events import roots_digest
from consensus.replicas.storage import Storage, StoredChunk, StoredSession
from node.chain.contract_calls import Order, hold_chunks, show_replica
from node.overlay.replica_protocol.host_messages import Challenged
from node.sessions.onchain.storage_claims import HOLD, PROBE, SPAN, StorageClaimer
from node.store import Key
from tests.consensus.worlds import NETWORK, ChainBuilder, named

ME, OTHER, THIRD = (NodeId(named(number)) for number in (1, 2, 3))
ACCOUNTS = {node: Address(bytes([number]) * 20) for number, node in enumerate((ME, OTHER, THIRD), 1)}
SESSION: Final = SessionId(named(50))
SEED: Final = named(60)
ROOTS: Final = (named(81), named(82), named(83))


def chunk(number: int, *holders: NodeId, **changes: Any) -> StoredChunk:
    made = StoredChunk(
        named(100 + number), 500, roots_digest(ROOTS), 9, SEED, tuple((one, bytes(one)) for one in holders)
    )
    return made._replace(**changes)


class Scene:
    """A scripted chain head, with a fake inventory and a recording outbox."""

    def __init__(self) -> None:
        self.members = [Member(node, bytes(node), b"", b"", account, 1 << 40, 0) for node, account in ACCOUNTS.items()]
        self.chunks: tuple[StoredChunk, ...] = ()
        self.passed = 0
        self.is_followed = True
        self.mine: dict[Digest, tuple[int, Deposit]] = {}
        self.theirs: dict[tuple[Digest, NodeId], int] = {}
        self.orders: dict[Key, Order] = {}
        self.gone: list[Key] = []
        self.participant, self.clock = self, self
        outboxes = {ACCOUNTS[ME]: self}
        self.claimer = StorageClaimer(ME, self, self, self, outboxes.get)  # type: ignore[arg-type]

    def hold(self, number: int, j: int, **changes: Any) -> None:
        deposit = Deposit(NETWORK, named(100 + number), 500, OTHER, 9, SEED, ROOTS)
        self.mine[deposit.chunk] = j, replace(deposit, **changes)

    # the chain and its participant
    def head(self) -> Any:
        state = ChainBuilder(2).genesis
        followed = StoredSession(0, 9, named(4), self.chunks, self.passed)
        sessions = {SESSION: followed} if self.is_followed else {}
        checkpoint = replace(state.checkpoint, registry=registry_of(0, self.members, {}))
        return replace(state, recent=(checkpoint,), storage=Storage(sessions))

    # the host
    def on_fact(self, kind: type, hear: Callable[[Challenged], None]) -> None:
        assert kind is Challenged
        self.hear = hear

    def now(self) -> Millis:
        return Millis(5)

    # the inventory
    def deposit(self, name: Digest) -> Deposit | None:
        return self.mine[name][1] if name in self.mine else None

    def replica_(self, name: Digest) -> int | None:
        return self.mine[name][0] if name in self.mine else None

    def replica_of(self, name: Digest, holder: NodeId) -> int | None:
        return self.theirs.get((name, holder))

    # the outbox
    has_room = True

    def has_room_for_claim(self) -> bool:
        return self.has_room

    async def want(self, key: Key, order: Order, now: Millis) -> None:
        assert now == 5
        assert key not in self.orders
        self.orders[key] = order

    def subjects(self) -> tuple[object, ...]:
        return tuple(dict.fromkeys(key[0] for key in self.orders))

    async def delete_finished(self, prefix: Key) -> None:
        self.gone.append(prefix)


@pytest.fixture
def scene() -> Scene:
    made = Scene()
    inventory = SimpleNamespace(deposit=made.deposit, replica=made.replica_, replica_of=made.replica_of)
    made.claimer._inventory = inventory  # type: ignore[assignment]
    return made


async def test_stored_chunks_are_claimed_once_with_one_call_per_replica(scene: Scene) -> None:
    scene.chunks = tuple(chunk(number) for number in range(4))
    scene.hold(1, 0)
    scene.hold(2, 2)
    scene.hold(3, 0)
    await scene.claimer.queue_claims()
    wanted = {
        (SESSION, HOLD, 1 * REPLICAS): hold_chunks(SESSION, 1, 0b101, 0),
        (SESSION, HOLD, 2 * REPLICAS + 2): hold_chunks(SESSION, 2, 1, 2),
    }
    assert scene.orders == wanted
    await scene.claimer.queue_claims()
    scene.hold(0, 0)
    await scene.claimer.queue_claims()
    assert scene.orders == {**wanted, (SESSION, HOLD, 0): hold_chunks(SESSION, 0, 1, 0)}


async def test_distant_chunks_need_two_calls(scene: Scene) -> None:
    scene.chunks = tuple(chunk(number) for number in range(SPAN + 2))
    for number in (1, SPAN, SPAN + 1):
        scene.hold(number, 1)
    await scene.claimer.queue_claims()
    assert [*scene.orders] == [(SESSION, HOLD, 1 * REPLICAS + 1), (SESSION, HOLD, (SPAN + 1) * REPLICAS + 1)]
    assert scene.orders[SESSION, HOLD, 4] == hold_chunks(SESSION, 1, 1 | 1 << (SPAN - 1), 1)


@pytest.mark.parametrize(
    "of",
    [
        chunk(0, seed=b""),  # no seed yet
        chunk(0, size=0),  # earns no credit
        chunk(0, ME),  # already claimed by this node
        chunk(0, size=501),
        chunk(0, seed=named(61)),
        chunk(0, roots=roots_digest(ROOTS[::-1])),
        chunk(1),  # not stored here
    ],
)
async def test_ineligible_or_mismatching_chunks_are_not_claimed(scene: Scene, of: StoredChunk) -> None:
    scene.chunks = (of,)
    scene.hold(0, 0)
    await scene.claimer.queue_claims()
    assert scene.orders == {}


async def test_passed_challenge_is_attested_once_and_only_if_none_was_yet(scene: Scene) -> None:
    scene.chunks = (chunk(0, ME, OTHER), chunk(1, ME, THIRD))
    scene.hold(0, 0)
    scene.hold(1, 0)
    name = scene.chunks[0].chunk
    scene.theirs[name, OTHER] = 2
    scene.hear(Challenged(name, 2, OTHER, passed=False))
    await scene.claimer.queue_claims()
    assert scene.orders == {}
    scene.hear(Challenged(name, 2, OTHER, passed=True))
    scene.passed = 1
    await scene.claimer.queue_claims()
    assert scene.orders == {}
    scene.passed = 0
    await scene.claimer.queue_claims()
    assert scene.orders == {(SESSION, PROBE, 0): show_replica(SESSION, 0, 2, ACCOUNTS[OTHER])}


@pytest.mark.parametrize(("holders", "knows_replica"), [((OTHER,), True), ((ME,), True), ((ME, OTHER), False)])
async def test_attestation_requires_both_nodes_to_be_credited_storage_nodes(
    scene: Scene, holders: tuple[NodeId, ...], knows_replica: bool
) -> None:
    scene.chunks = (chunk(0, *holders),)
    scene.hold(0, 1)
    name = scene.chunks[0].chunk
    if knows_replica:
        scene.theirs[name, OTHER] = 0
    scene.hear(Challenged(name, 0, OTHER, passed=True))
    await scene.claimer.queue_claims()
    assert not any(key[1] == PROBE for key in scene.orders)


async def test_nodes_of_one_entity_do_not_attest_each_other(scene: Scene) -> None:
    scene.chunks = (chunk(0, holders=((ME, b"pool"), (OTHER, b"pool"))),)
    scene.hold(0, 1)
    scene.theirs[scene.chunks[0].chunk, OTHER] = 0
    scene.hear(Challenged(scene.chunks[0].chunk, 0, OTHER, passed=True))
    await scene.claimer.queue_claims()
    assert scene.orders == {}


async def test_unregistered_node_or_different_account_claims_nothing(scene: Scene) -> None:
    scene.chunks = (chunk(0),)
    scene.hold(0, 0)
    scene.members[0] = scene.members[0]._replace(address=Address(b"\x77" * 20))
    await scene.claimer.queue_claims()
    scene.members = scene.members[1:]
    await scene.claimer.queue_claims()
    assert scene.orders == {}


async def test_node_that_left_the_registry_is_not_attested(scene: Scene) -> None:
    scene.chunks = (chunk(0, ME, OTHER),)
    scene.hold(0, 1)
    scene.theirs[scene.chunks[0].chunk, OTHER] = 0
    scene.hear(Challenged(scene.chunks[0].chunk, 0, OTHER, passed=True))
    scene.members = [one for one in scene.members if one.node != OTHER]
    await scene.claimer.queue_claims()
    assert scene.orders == {}


async def test_state_of_untracked_sessions_is_dropped(scene: Scene) -> None:
    scene.chunks = (chunk(0),)
    scene.hold(0, 0)
    await scene.claimer.queue_claims()
    assert scene.gone == []
    scene.is_followed = False
    await scene.claimer.queue_claims()
    assert scene.gone == [(SESSION, HOLD), (SESSION, PROBE)]
    scene.mine = {}
    scene.hear(Challenged(named(100), 0, OTHER, passed=True))
    await scene.claimer.queue_claims()
    assert scene.claimer._shown == {}
    assert scene.claimer._said == {}


async def test_claims_wait_for_room_and_then_share_a_call(scene: Scene) -> None:
    scene.chunks, scene.has_room = (chunk(0), chunk(1)), False
    scene.hold(0, 0)
    await scene.claimer.queue_claims()
    scene.hold(1, 0)
    scene.has_room = True
    await scene.claimer.queue_claims()
    assert scene.orders == {(SESSION, HOLD, 0): hold_chunks(SESSION, 0, 0b11, 0)}
