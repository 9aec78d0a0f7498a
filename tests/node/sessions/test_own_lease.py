"""The lease as its owner sees it, and between whole daemons."""

from dataclasses import replace
from pathlib import Path

import pytest

from consensus.encoding import encode
from consensus.ids import Millis
from consensus.replicas.terms import StorageTerms
from node.net import presence
from node.network_spec.timeline import calendar_of
from node.overlay.replicas.leases import OWN_RENEWAL
from node.sessions.storage.own_lease import OVERDUE_MS, describe_own_lease, read_own_lease
from node.wallet.vault import Secrets
from tests.node.sessions.networks import Network, RowSnapshot, record, until
from tests.pipeline.sessions import small

YEAR_MS = 365 * 86_400_000


def test_renewal_is_overdue_after_a_week_and_is_never_in_the_future(tmp_path: Path) -> None:
    original = Network(tmp_path).terms
    calendar = calendar_of(original)
    terms = replace(original, storage=StorageTerms(5, YEAR_MS // calendar.epoch_ms))
    rows, renewed = RowSnapshot({("replicas", OWN_RENEWAL): encode([100])}), calendar.starts(100)
    assert read_own_lease(original, rows, renewed) is None
    assert describe_own_lease(read_own_lease(terms, None, renewed)) == "1 year, renewed while this node runs"
    assert read_own_lease(terms, rows, calendar.starts(50))["until"] is None
    fresh, late = (read_own_lease(terms, rows, Millis(renewed + OVERDUE_MS + extra)) for extra in (0, 1))
    assert (fresh["until"], fresh["overdue"], late["overdue"]) == (renewed + YEAR_MS, False, True)


@pytest.mark.long
async def test_lease_lapses_and_a_node_with_only_the_keys_renews_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(presence, "LIFE_MS", 15_000)
    monkeypatch.setattr(presence, "RENEWED_MS", 5_000)
    network, keys = Network(tmp_path), Secrets.generate()
    network.terms = replace(network.terms, storage=StorageTerms(5, 2))
    async with network.node(network.server) as first, network.node(Secrets.generate()) as second:
        holders = [first.peer.replicate, second.peer.replicate]
        async with network.node(keys) as owner:
            await record(owner, small())
            await until(lambda: all(holder.inventory.totals.held for holder in holders))
            await until(lambda: owner.opened.store.peek("replicas", OWN_RENEWAL) is not None)
        await until(lambda: all(holder.leases.is_lapsed(owner.me) for holder in holders))
        assert all(holder.inventory.totals.held for holder in holders)
        async with network.node(keys):
            await until(lambda: not any(holder.leases.has_run_out(owner.me) for holder in holders))
