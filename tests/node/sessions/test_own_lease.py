"""The lease as its owner sees it, and between whole daemons."""

import shutil
from dataclasses import replace
from pathlib import Path

import pytest

from consensus.encoding import encode
from consensus.ids import Millis
from consensus.replicas.terms import StorageTerms
from node.net import presence
from node.network_spec.timeline import calendar_of
from node.overlay.replica_protocol.host_messages import KeepAtMost
from node.overlay.replicas.leases import LATE_RETURN, OWN_RENEWAL
from node.sessions.storage.own_lease import (
    OVERDUE_MS,
    describe_absence,
    describe_own_lease,
    has_open_lapse,
    read_own_lease,
)
from node.wallet.vault import Secrets
from tests.node.sessions.networks import Network, RowSnapshot, call, record, until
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


def test_only_a_network_without_a_lease_promises_to_keep_replicas(tmp_path: Path) -> None:
    original = Network(tmp_path).terms
    terms = replace(original, storage=StorageTerms(5, YEAR_MS // calendar_of(original).epoch_ms))
    assert describe_absence(original).startswith("Your replicas stay on the members of test, unless")
    assert describe_absence(terms).startswith("The members of test may remove your replicas 1 year after")


class StoreReader:
    """The blocking interface of a running daemon's store."""

    def __init__(self, store) -> None:
        self.get = store.peek
        self.scan = lambda table, prefix: store.peek_rows(table, prefix, None, 1000)


@pytest.mark.long
async def test_returning_owner_learns_what_was_reclaimed_and_replaces_what_it_has(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(presence, "LIFE_MS", 15_000)
    monkeypatch.setattr(presence, "RENEWED_MS", 5_000)
    network, keys, kept, lost = Network(tmp_path), Secrets.generate(), small("kept"), small("lost")
    network.terms = replace(network.terms, storage=StorageTerms(5, 2))
    async with network.node(network.server) as first, network.node(Secrets.generate()) as second:
        holders = [first, second]
        async with network.node(keys) as owner:
            store, chunks = owner.opened.store, owner.opened.home.chunks
            for made in (kept, lost):
                await record(owner, made)
            await until(lambda: owner.storage.review._totals.sessions_replicated == 2)
            await until(lambda: store.peek("replicas", OWN_RENEWAL) is not None)
            assert store.peek("replicas", LATE_RETURN) is None
        owner.opened.chunks.delete(lost.chunks[0].file)
        await until(lambda: all(holder.peer.replicate._reclaimer.candidates() for holder in holders))
        for holder in holders:
            count = holder.peer.replicate.inventory.totals.held
            await holder.host.request(KeepAtMost(0, at_once=True))
            await until(lambda holder=holder: not any(holder.peer.replicate.inventory.removals()))
            assert holder.log.out.getvalue().count("replica.reclaimed") == count
        for holder in holders:
            await holder.host.request(KeepAtMost(1 << 30))

        async with network.node(keys, store=store) as owner:
            shutil.copytree(chunks, owner.opened.home.chunks, dirs_exist_ok=True)

            def lease():
                return read_own_lease(network.terms, StoreReader(store), owner.host.clock.now())

            session = lost.opening.session.hex()
            inventories = [holder.peer.replicate.inventory for holder in holders]
            await until(
                lambda: all(inventory.deposit(chunk.file) for inventory in inventories for chunk in kept.chunks)
            )
            await until(lambda: lease().get("lapse", {}).get("sessions_uncopied") == [session])
            await until(lambda: lease()["lapse"]["sessions_short"] == 1)
            assert has_open_lapse(lease())
            assert f"1 session has too few copies, and parts of {session[:12]} have none" in describe_own_lease(lease())
            result = await call(owner, "restore", all=True)
            assert (result["chunks_missing"], result["chunks_lost"], result["lost_sessions"]) == (1, 1, [session])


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
