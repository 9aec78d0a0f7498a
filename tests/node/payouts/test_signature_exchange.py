"""Signers' nodes relay a batch until all have every signature, using real loopback swarms and real inbox files."""

from dataclasses import replace
from pathlib import Path

import pytest
import trio

from consensus.ids import Address, Millis, Network, NodeId
from node.ethereum.secp256k1 import address_of, sign_digest
from node.exits import CheckFailedError
from node.payouts.batches.batch import BatchFile, merge_batches, with_attestations
from node.payouts.batches.inbox import BATCHES_MAX, BatchInbox, list_batches
from node.payouts.batches.signature_exchange import NO, NOT_ADMITTED, PROTOCOL, YES, SignatureExchange, _proof
from node.runtime.log import EventLog
from tests.node.net.swarms import Node, SocketRig, until
from tests.node.payouts.batches import BATCH, NETWORK, PAYOUTS, SIGNERS, approved, kyc_attestation

pytestmark = pytest.mark.component

STRANGERS_KEY = b"\x33" * 32
FILE = BatchFile(NETWORK, BATCH, ())


class Home:
    """A node with its inbox; `now` is before the batch expires."""

    def __init__(self, folder: Path, node: Node, secret: bytes, registry: list[tuple[NodeId, Address]]) -> None:
        self.folder, self.node, self.now = folder, node, Millis(BATCH.expires - 1)

        async def signers() -> tuple[Address, ...]:
            return PAYOUTS.signers

        self.inbox = BatchInbox(folder, NETWORK, PAYOUTS, signers, lambda: self.now)
        self.partners: list[NodeId] = []
        registry.append((node.id, address_of(secret)))
        self.passing = SignatureExchange(
            node.id,
            {address_of(secret): secret},
            NETWORK,
            node.swarm,
            self.inbox,
            lambda: registry,
            signers,
            self.partners,
            EventLog(),
        )

    async def give(self, file: BatchFile) -> dict[NodeId, str | None]:
        kept = await self.inbox.take(file)
        return dict(await self.passing._distribute(kept))

    def has(self) -> list[BatchFile]:
        return [one.file for one in list_batches(self.folder)]


class Stage:
    def __init__(self, folder: Path, rig: SocketRig) -> None:
        self.folder, self.rig = folder, rig
        self.registry: list[tuple[NodeId, Address]] = []

    async def home(self, number: int, secret: bytes) -> Home:
        node = await self.rig.node(number, start=False)
        made = Home(self.folder / str(number), node, secret, self.registry)
        await self.rig.start(node)
        return made


def signed_by(*keys: bytes) -> BatchFile:
    return merge_batches([FILE, *(BatchFile(NETWORK, BATCH, (approved(BATCH, key),)) for key in keys)])


async def test_signatures_made_on_different_nodes_are_merged_everywhere(tmp_path: Path) -> None:
    async with trio.open_nursery() as nursery:
        stage = Stage(tmp_path, SocketRig(nursery))
        one, two, three = [await stage.home(number, key) for number, key in enumerate(SIGNERS, 1)]
        assert await one.give(FILE) == {two.node.id: None, three.node.id: None}
        assert [home.has() for home in (one, two, three)] == [[FILE]] * 3
        for home in (one, two, three):
            nursery.start_soon(home.passing.run)
        for home, key in ((two, SIGNERS[1]), (three, SIGNERS[2])):  # concurrently, neither having the other's
            await home.inbox.take(signed_by(key))
        await two.passing._distribute(list_batches(two.folder)[0])
        await three.passing._distribute(list_batches(three.folder)[0])
        whole = signed_by(*SIGNERS[1:])
        await until(lambda: all(home.has() == [whole] for home in (one, two, three)), "the same file in all homes")
        nursery.cancel_scope.cancel()


async def test_untrusted_peer_is_refused_before_it_can_send_a_batch(tmp_path: Path) -> None:
    async with trio.open_nursery() as nursery:
        stage = Stage(tmp_path, SocketRig(nursery))
        signer, stranger = await stage.home(1, SIGNERS[0]), await stage.home(2, STRANGERS_KEY)
        stage.registry[1] = (stranger.node.id, PAYOUTS.signers[1])  # anyone can register any account
        assert await stranger.give(FILE) == {signer.node.id: NOT_ADMITTED}
        stream = await stranger.node.swarm.open_stream(signer.node.id, PROTOCOL)
        await stream.write(b"\0" * 65 + b"x" * 100_000)  # refused regardless of proof and payload
        assert (await stream.read(1000)).startswith(b"\0this node only accepts")
        assert signer.has() == []
        signer.partners.append(stranger.node.id)  # a preparer that the signer trusts
        assert await stranger.give(FILE) == {signer.node.id: None}
        assert signer.has() == [FILE]
        nursery.cancel_scope.cancel()


async def test_connected_node_that_takes_no_batches_is_not_called_unreachable(tmp_path: Path) -> None:
    async with trio.open_nursery() as nursery:
        stage = Stage(tmp_path, SocketRig(nursery))
        one, other = await stage.home(1, SIGNERS[0]), await stage.rig.node(2)
        stage.registry.append((other.id, address_of(SIGNERS[1])))
        (problem,) = (await one.give(FILE)).values()
        assert "no TRON nodes of its own" in problem
        nursery.cancel_scope.cancel()


async def test_offline_node_gets_the_batch_later_and_garbage_is_not_stored(tmp_path: Path) -> None:
    async with trio.open_nursery() as nursery:
        stage = Stage(tmp_path, SocketRig(nursery))
        one, two = await stage.home(1, SIGNERS[0]), await stage.home(2, SIGNERS[1])
        address = stage.rig.known.pop(two.node.id)
        (problem,) = (await one.give(FILE)).values()
        assert problem.startswith("the node is unreachable and will be retried")
        stage.rig.known[two.node.id] = address
        nursery.start_soon(one.passing.run)
        await until(two.has, "the batch at a node that was away")
        stream = await one.node.swarm.open_stream(two.node.id, PROTOCOL)
        await stream.write(sign_digest(SIGNERS[0], _proof(NETWORK, one.node.id, two.node.id)))
        assert await stream.read(1) == YES
        await stream.write(b"no batch")
        await stream.close_writing()
        assert await stream.read(1) == NO
        assert two.has() == [FILE]
        nursery.cancel_scope.cancel()


async def test_inbox_keeps_only_valid_signatures_and_unexpired_batches(tmp_path: Path) -> None:
    now = Millis(0)

    async def signers() -> tuple[Address, ...]:
        return PAYOUTS.signers

    inbox = BatchInbox(tmp_path, NETWORK, PAYOUTS, signers, lambda: now)
    good = approved(BATCH, SIGNERS[0])
    for wrong, why in (
        (replace(good, signer=PAYOUTS.signers[1]), "do not match this batch"),
        (replace(good, signatures=good.signatures[1:]), "belong to another batch"),
    ):
        with pytest.raises(CheckFailedError, match=why):
            await inbox.take(BatchFile(NETWORK, BATCH, (good, wrong)))
    with pytest.raises(CheckFailedError, match="another network"):
        await inbox.take(replace(FILE, network=Network(bytes(32))))
    for strange in (replace(BATCH, made=Millis(3_600_001)), replace(BATCH, expires=Millis(BATCH.made + 86_400_001))):
        with pytest.raises(CheckFailedError, match="in the future or valid for more than a day"):
            await inbox.take(replace(FILE, batch=strange))
    assert list_batches(tmp_path) == []
    assert (await inbox.take(signed_by(SIGNERS[0], STRANGERS_KEY))).is_news
    assert not (await inbox.take(FILE)).is_news  # stored signatures are never removed
    assert [one.file for one in await inbox.batches()] == [signed_by(SIGNERS[0])]
    for number in range(1, BATCHES_MAX):
        await inbox.take(BatchFile(NETWORK, replace(BATCH, made=Millis(number)), ()))
    with pytest.raises(CheckFailedError, match="already holds 16 batches"):
        await inbox.take(BatchFile(NETWORK, replace(BATCH, made=Millis(99)), ()))
    now = BATCH.expires
    with pytest.raises(CheckFailedError, match="has expired"):
        await inbox.take(FILE)
    assert await inbox.batches() == list_batches(tmp_path) == []


async def test_newest_batch_with_most_attestations_is_signed_next(tmp_path: Path) -> None:
    async def signers() -> tuple[Address, ...]:
        return PAYOUTS.signers

    inbox = BatchInbox(tmp_path, NETWORK, PAYOUTS, signers, lambda: Millis(0))
    whole = with_attestations(
        BATCH, {one.account: kyc_attestation(BATCH, one) for one in BATCH.payments if one.is_worker}
    )
    for batch in (replace(BATCH, made=Millis(5)), whole, BATCH):
        await inbox.take(BatchFile(NETWORK, batch, ()))
    (tmp_path / "9-x.batch").write_bytes(b"damaged")
    assert list_batches(tmp_path)[0].file.batch == whole
