"""Full nodes download each other's replicas, and find a node that refuses while the owner is gone."""

from contextlib import AsyncExitStack
from dataclasses import replace

import pytest

from consensus.replicas.terms import StorageTerms
from node.wallet.vault import Secrets
from tests.node.sessions.networks import Network, record, until
from tests.node.sessions.small_networks import wait_until_replicated
from tests.pipeline.sessions import small

pytestmark = [pytest.mark.component, pytest.mark.long]  # challenges must be answered within 1.5 s


async def test_holders_stop_counting_only_the_node_that_refuses_downloads(tmp_path, monkeypatch):
    network, made = Network(tmp_path), small()
    network.terms = replace(network.terms, storage=StorageTerms(5))
    chunk = made.chunks[0].file
    async with AsyncExitStack() as stack:
        keys = [network.server, *(Secrets.generate() for _ in range(3))]
        *honest, withholder = [await stack.enter_async_context(network.node(secrets)) for secrets in keys]
        async with network.node(Secrets.generate()) as owner:
            await record(owner, made)
            await wait_until_replicated(owner, 4)
            inventories = [daemon.peer.replicate.inventory for daemon in honest]
            await until(lambda: all(inventory.copies(chunk) == 4 for inventory in inventories))
        monkeypatch.setattr(withholder.storage.custodian, "_find", lambda *_request: None)
        rejected = [set() for _ in honest]

        def has_each_rejected_one() -> bool:  # a club without a spare member soon tries the node again
            for inventory, nodes in zip(inventories, rejected, strict=True):
                nodes.update(node for one in made.chunks for node in inventory.rejected_holders(one.file))
            return all(rejected)

        await until(has_each_rejected_one)
        assert rejected == [{withholder.me}] * 3
        root, _ = inventories[0].deposit_file(chunk)
        assert honest[0].storage.custodian._find(honest[1].me, chunk, root) is not None
        assert honest[0].storage.custodian._find(bytes(32), chunk, root) is None
