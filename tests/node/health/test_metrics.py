"""Prometheus' own client parses the exposition, and every metric has a help text and a type."""

import re
from importlib.metadata import version

from prometheus_client.parser import text_string_to_metric_families

from node.health.metrics import FORMER, format_metrics
from tests.node.health.daemon_status import DAEMON_STATUS

ABBREVIATED = {"s", "ms", "us", "ns", "sec", "b", "kb", "mb", "gb", "tb", "pb", "m", "h", "d"}
"""Name parts that promtool treats as abbreviated units."""


def test_prometheus_parses_the_metrics_with_their_labels() -> None:
    families = {family.name: family for family in text_string_to_metric_families(format_metrics(DAEMON_STATUS))}
    assert families.pop("lucid_build_info").samples[0].labels["version"] == version("lucid-node")
    traffic = families.pop("lucid_protocol_bytes").samples
    assert {(one.labels["protocol"], one.labels["direction"], one.value) for one in traffic} == {
        ("gossip", "received", 30),
        ("gossip", "sent", 40),
    }
    assert families["lucid_block_fullness_ratio"].samples[0].value == 0.25
    assert len(families) == 26
    for family in families.values():
        assert family.documentation, family.name
        (sample,) = family.samples
        assert sample.labels == {"node": DAEMON_STATUS["node"], "network": DAEMON_STATUS["network"]}
    assert families["lucid_peers"].samples[0].value == 2
    assert families["lucid_steps"].type == "counter"
    assert families["lucid_tor_up"].samples[0].value == 1


def test_node_label_is_the_hex_node_id() -> None:
    assert f'lucid_peers{{node="{"ab" * 32}",' in format_metrics(DAEMON_STATUS)


def test_names_follow_prometheus_conventions_and_former_names_remain() -> None:
    chain = {"slot": 40, "head_slot": 39, "final_hour": 8, "voters": 5, "clock_offset_ms": -1500}
    kinds = dict(
        re.findall(r"^# TYPE (\S+) (\S+)$", format_metrics({**DAEMON_STATUS, "chain": chain}), flags=re.MULTILINE)
    )
    assert kinds.keys() >= set(FORMER)
    for name in kinds.keys() - set(FORMER):
        assert (kinds[name] == "counter") is name.endswith("_total")
        assert not set(name.split("_")) & ABBREVIATED


def test_chain_adds_six_metrics() -> None:
    chain = {"slot": 40, "head_slot": 39, "final_hour": 8, "voters": 5, "clock_offset_ms": -12}
    families = {
        one.name: one for one in text_string_to_metric_families(format_metrics({**DAEMON_STATUS, "chain": chain}))
    }
    assert len(families) == 34
    told = {f"lucid_{name}": value for name, value in chain.items()} | {"lucid_clock_offset_seconds": -0.012}
    assert {name: families[name].samples[0].value for name in told} == told
    without = {one.name for one in text_string_to_metric_families(format_metrics({**DAEMON_STATUS, "chain": None}))}
    assert families.keys() - without == told.keys()


def test_metrics_of_absent_components_are_omitted() -> None:
    names = {family.name for family in text_string_to_metric_families(format_metrics({**DAEMON_STATUS, "tor": None}))}
    assert "lucid_peers" in names
    assert "lucid_tor_up" not in names
