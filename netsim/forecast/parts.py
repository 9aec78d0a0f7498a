"""The simulations of a forecast for alike nodes: four scenarios, with options that follow from the description."""

from math import ceil
from typing import Final, NamedTuple

from consensus.time_units import HOUR_MS
from netsim import network_rules
from netsim.forecast.description import NetworkDescription
from netsim.replicas.loss import yearly_rate
from netsim.replicas.loss_estimate import REPAIRS_NEEDED
from netsim.scenarios import format_option

EPOCH_LEAST_MS: Final = HOUR_MS // 4
"""The shortest epoch that the forecast's durability simulation supports. For shorter ones it uses mainnet's."""
WHOLE: Final = {"durability": 100, "consensus": 40, "overlay": 150, "credits": 2_000}
"""The maximum number of nodes in each of the forecast's simulations, unless --whole is given."""
DAYS: Final = 90
CHUNKS: Final = 100
"""The durability simulation's length and chunks, unless its nodes are often offline."""
OFTEN_OFFLINE: Final = 90
"""The availability below which restarts and missed challenges make a full durability simulation very slow."""


class Part(NamedTuple):
    """One of the simulations that a forecast runs."""

    name: str
    words: tuple[str, ...]
    """The arguments of `lucid-netsim run`."""
    nodes: int


def unreal_settings(network: NetworkDescription) -> list[str]:
    """Return one message for each value of the description that no real network can have."""
    defaults = NetworkDescription()
    return [
        f"no command sets {key} = {getattr(network, key)}: real nodes always use {getattr(defaults, key)} epochs"
        for key in ("repair_hours", "challenge_hours")
        if getattr(network, key) != getattr(defaults, key)
    ]


def deviations(network: NetworkDescription) -> list[str]:
    """Return one message for each way in which the simulations deviate from the description."""
    epoch = network_rules.epoch_ms(network.rules)
    notes = unreal_settings(network)
    if epoch < EPOCH_LEAST_MS:
        notes.append(
            f"durability uses mainnet's epoch length: with epochs of {epoch / 1000:g} s, "
            "simulating three months would take days"
        )
    if not network.is_loss_simulated:
        notes.append(
            f"durability measures the repair time with {network.simulated_copies} copies and spare nodes: "
            "the loss of the described network is calculated by formula only"
        )
    if network.nodes < network.holders_least and not network.replace_days:
        notes.append(
            "a member who leaves is assumed to be replaced at once: set replace_days, which can raise the loss"
        )
    return notes


def durability_options(network: NetworkDescription) -> dict[str, float]:
    """Return the options of the durability scenario for a description."""
    epoch = network_rules.epoch_ms(network.rules)
    is_short = epoch < EPOCH_LEAST_MS
    watched = 1.0 if is_short else epoch / HOUR_MS
    return {
        "departures": network.departure,
        "repair_h": max(2, round(network.repair_hours / watched)),
        "challenge_h": max(1, round(network.challenge_hours / watched)),
        "chunk_mb": ceil(network.chunk_bytes / 1_000_000),
        "kb_s": network.bandwidth_kb_s,
        "copies": network.simulated_copies,
        "replace_d": network.replace_days if network.is_loss_simulated else 0,
        "shocks": network.shocks,
        "shock_share": network.shock_share,
        "liars": 0,
        "away": 100 - network.availability,
        "disks": network.disk_failure,
        "target_ppm": 0,
        **({} if is_short else network.rules),
    }


def _durability_sample(network: NetworkDescription) -> tuple[int, int]:
    """Return the days and chunks to simulate.

    With frequent outages, a small sample shows how often chunks are unreadable. It must then only be large enough for
    each seed to expect four departures and the repairs that the loss formula needs.
    """
    if network.availability >= OFTEN_OFFLINE or not network.departure:
        return DAYS, CHUNKS
    nodes = max(network.holders_least, min(network.nodes, WHOLE["durability"]))
    daily_rate = yearly_rate(network.departure, 12) / 365
    days = min(DAYS, 14 + ceil(4 / nodes / daily_rate))
    return days, min(CHUNKS, max(nodes, ceil(REPAIRS_NEEDED / days / daily_rate / network.simulated_copies)))


def parts(network: NetworkDescription, *, whole: bool) -> list[Part]:
    """Return the simulations to run, with node counts limited by WHOLE unless `whole` is set."""
    away = 100 - network.availability

    def part(name: str, scenario: str, minutes: int, **options: float) -> Part:
        count = network.nodes if whole else min(network.nodes, WHOLE[name])
        count = max(count, network.holders_least) if name == "durability" else count
        words = [scenario, "--nodes", str(count), "--minutes", str(minutes)]
        for key, value in options.items():
            words += ["--option", f"{key}={format_option(value)}"]
        return Part(name, tuple(words), count)

    churn = {"rate": 600 * away // network.availability or 6 * away} if away else {}
    days, chunks = _durability_sample(network)
    rules = network.rules
    version = network.version
    epoch = network_rules.epoch_ms(rules) / HOUR_MS
    return [
        part("durability", "durability", days * 24 * 60, **durability_options(network) | {"chunks": chunks}),
        part(
            "consensus",
            "agree-churn" if away else "agree-steady",
            max(60, round(12 * 60 * epoch)),
            **({"down": away} if away else {}),
            latency_ms=network.latency_ms,
            **rules,
            **version,
        ),
        part("overlay", "churn" if away else "bootstrap", 60, latency_ms=network.latency_ms, **churn),
        part(
            "credits",
            "poot-baseline",
            max(60, round(7 * 24 * 60 * epoch)),
            **rules,
            **version,
            stored_gb=network.disk_gb,
            away=away,
            sessions=max(1, network.sessions * epoch),
        ),
    ]
