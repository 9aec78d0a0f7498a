"""The expected and actual traffic, as `init`, `network join` and `status` print it."""

from collections.abc import Iterator
from typing import Final

from node.health.calls import TrafficStatus
from node.home.data_directory import Home
from node.network_spec.network_file import NetworkTerms
from node.network_spec.timeline import calendar_of, replication_limits
from node.overlay.expected_traffic import NODES_MIN, monthly_bytes
from node.text.console import Console, size

LARGE_NODES: Final = 100
"""A node that joins has not seen its peers yet, so it estimates for the smallest network and for one of this size."""
SHEDDING: Final = {
    "intake": "the rest of the limit is reserved for storage checks and consensus: accepting no replicas",
    "proofs": "the limit is used up: accepting no replicas and earning no storage credit",
}


def show_expected_traffic(terms: NetworkTerms, home: Home, console: Console) -> dict[str, object]:
    """Print the monthly traffic that the offered disk space can cause on a network, and return it as a JSON field."""
    config = home.config()
    capacity = config.replicas_gb * 10**9
    limits = replication_limits(calendar_of(terms), capacity, terms.storage_terms)
    small, large = (monthly_bytes(limits, nodes, capacity)[0] for nodes in (NODES_MIN, LARGE_NODES))
    limit = f"limit {config.traffic_gb_per_month} GB" if config.traffic_gb_per_month else "no limit"
    console.say(
        f"  traffic   about {size(small)} a month among {NODES_MIN} nodes and {size(large)} among {LARGE_NODES}"
    )
    console.say("            in and out once that space is full, plus Tor's overhead")
    console.say(f"            {limit} (network.traffic_gb_per_month in config.toml)")
    return {"traffic_bytes_per_month": large}


def traffic_lines(traffic: TrafficStatus) -> Iterator[str]:
    """Yield the lines of `status` about this month's traffic."""
    limit = f"limit {size(traffic['limit'])}" if traffic["limit"] else "no limit"
    yield (
        f"           {size(traffic['received'])} in, {size(traffic['sent'])} out in {traffic['month']}, "
        f"without Tor's overhead; {limit}"
    )
    yield (
        f"           expected per month in this network: {size(traffic['expected'])} in and out, "
        f"{size(traffic['expected_when_full'])} once the offered space is full"
    )
    if rate := traffic.get("replica_mbit_per_s"):
        yield f"           replicas are limited to {rate} Mbit/s in each direction"
    if traffic["shedding"] in SHEDDING:
        yield f"           {SHEDDING[traffic['shedding']]}"
