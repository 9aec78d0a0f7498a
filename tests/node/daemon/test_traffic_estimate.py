"""The estimates of the monthly traffic that `network join` and `status` print."""

from io import StringIO
from pathlib import Path

import pytest

from node.commands.traffic_text import show_expected_traffic, traffic_lines
from node.overlay.consensus import witness_frames
from node.overlay.expected_traffic import monthly_bytes
from node.overlay.replica_protocol import replica_frames
from node.overlay.replica_protocol.limits import ReplicateLimits
from node.text.console import Console, size
from tests.node.control.declared import checked_call
from tests.node.sessions.networks import Network


@pytest.mark.component
async def test_join_and_status_agree_on_a_devnet(tmp_path: Path) -> None:
    nodes, out = Network(tmp_path), StringIO()
    async with nodes.node(nodes.server, replicas_gb=1) as daemon:
        daemon.addresses = ()  # `status` cannot format an in-memory address
        traffic = (await checked_call(daemon.control, "status"))["traffic"]
        expected = traffic["expected_when_full"]
        home = daemon.opened.home
        (home.path / "config.toml").write_text("[store]\nreplicas_gb = 1\n")
        show_expected_traffic(nodes.terms, home, Console(out=out))
    assert f"about {size(expected)} a month among 2 nodes" in out.getvalue()
    assert traffic["replica_mbit_per_s"] == 0
    assert "limited to 2 Mbit/s" in "".join(traffic_lines(traffic | {"replica_mbit_per_s": 2}))


def test_estimate_encodes_its_sample_frames_once(monkeypatch: pytest.MonkeyPatch) -> None:
    smaller, _ = monthly_bytes(ReplicateLimits(), 100, 10**9)
    monkeypatch.delattr(witness_frames, "write_witness")
    monkeypatch.delattr(replica_frames, "encode_segments")
    total, _ = monthly_bytes(ReplicateLimits(), 100, 50 * 10**9)
    assert smaller < total == pytest.approx(74e9, rel=0.01)  # docs/reference/volunteer.md


def test_estimate_for_an_idle_club_matches_the_measurement() -> None:
    total, steady = monthly_bytes(ReplicateLimits(), 3, 0)
    assert 12 * total == 12 * steady == pytest.approx(2 * 655e6, rel=0.25)  # docs/internals/measurements.md


def test_estimate_for_a_devnet_follows_its_timing_and_the_nodes_own_chunks() -> None:
    limits = ReplicateLimits(epoch_ms=20_000, hour_slots=4)
    # Measured on a devnet of three: idle, and on a node that stores nothing and has recorded 300 kB.
    assert monthly_bytes(limits, 3, 0)[0] == pytest.approx(4.4e9, rel=0.25)
    assert 62e9 < monthly_bytes(limits, 3, 0, owned=2)[0] < 2.5 * 62e9


def test_idle_traffic_grows_with_the_members_reports() -> None:
    small, large = (monthly_bytes(ReplicateLimits(), nodes, 0)[0] for nodes in (1_000, 10_000))
    assert large == pytest.approx(10 * small, rel=0.05)
