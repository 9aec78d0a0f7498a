"""The estimates of a forecast for alike nodes, with confidence intervals over the seeds of its simulations.

Values that no simulation covers (session traffic, rare losses, block payloads) are calculated from the measurements and
from netsim.blocks, and audit traffic by the daemon's own estimate. Each estimate states its source.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from math import ceil
from typing import Any, Final, NamedTuple

from consensus.merkle import SEGMENT
from consensus.params import RULES_3
from consensus.replicas.deposits import CHALLENGED
from consensus.replicas.terms import StorageTerms
from consensus.time_units import DAY_MS, HOUR_MS, HOUR_S, YEAR_MS, YEAR_S
from netsim import network_rules
from netsim.blocks import BLOCK_BYTES, CALL_BYTES, PAYLOAD_BYTES, kept_bytes, share_of_block
from netsim.consensus.checks import LAG_EPOCHS
from netsim.forecast.description import NetworkDescription
from netsim.replicas.census import poisson_bounds
from netsim.replicas.loss import ACCURACY, SESSION_CHUNKS, Hazard, LossModel, YearlyLoss, yearly_loss, yearly_rate
from netsim.results.batch import figures
from netsim.results.significance import Estimate, estimate
from node.overlay.expected_traffic import audit_traffic, challenge_bytes, forwarded_copies, idle_bytes
from node.overlay.replicas.custody import ReplicateLimits

DURABLE: Final = 1e-3
"""The acceptable number of lost chunks per chunk-year."""
TOO_LOSSY: Final = f"above the target of {DURABLE:g}"
ANSWER_S: Final = ReplicateLimits().answer_ms / 1_000
DIAL_S: Final = 45
"""The time that a first contact over Tor can take."""


class Answer(NamedTuple):
    """The estimate for one metric. Its name and unit are part of the JSON output."""

    name: str
    unit: str
    value: Estimate
    source: str
    """The simulation that measured the value, or how it was calculated."""
    verdict: str = ""
    """A warning, if the value is not acceptable."""
    doubt: str = ""
    """The reason why the samples cannot show whether it is acceptable."""


def lost_by_formula(network: NetworkDescription, repair_h: float) -> YearlyLoss:
    """Return the yearly loss in the described network if a lost copy is replaced after `repair_h` hours."""
    params = network_rules.params_from_options(network.rules)
    model = LossModel(
        network.nodes - 1,
        network.copies,
        Hazard(yearly_rate(network.departure, 12), repair_h * HOUR_MS),
        (Hazard(yearly_rate(network.disk_failure), repair_h * HOUR_MS),),
        replace_ms=network.replace_days * DAY_MS,
        era_ms=network_rules.epoch_ms(network.rules) * params.era_hours,
        shocks_per_year=network.shocks,
        shock_share=network.shock_share / 100,
    )
    return yearly_loss(model)


def answers(network: NetworkDescription, runs: Mapping[str, Sequence[Mapping[str, Any]]]) -> list[Answer]:
    """Return the estimates over all seeds. `runs` holds the results of each part by name."""
    answers = [*_durability(network, runs["durability"]), *_consensus(runs["consensus"]), *_costs(network, runs)]
    # no metric can be negative
    return [one._replace(value=one.value._replace(low=max(0.0, one.value.low))) for one in answers]


def _limited(answer: Answer, limit: float, warning: str) -> Answer:
    """Add the warning if the whole interval is above the limit, or a doubt if the samples allow both outcomes."""
    value = answer.value
    if value.seeds == 1:
        return answer._replace(doubt="one seed gives no interval: raise --seeds")
    if value.low > limit:
        return answer._replace(verdict=warning)
    return answer._replace(doubt=f"its interval includes the limit of {limit:g}: raise --seeds" * (value.high > limit))


def _over(runs: Sequence[Mapping[str, Any]], name: str, factor: float = 1.0) -> Estimate:
    """Return the estimate of a metric over all runs, multiplied by a factor."""
    return estimate([value * factor for value in figures(runs)[name]])


def _scaled(one: Estimate, factor: float, plus: float = 0.0) -> Estimate:
    return Estimate(one.seeds, *(factor * value + plus for value in one[1:]))


def _sum(ones: Sequence[Estimate]) -> Estimate:
    """Add estimates, of which some may be exact. The interval assumes that all errors have the same direction."""
    ones = [one._replace(low=max(0.0, one.low)) for one in ones]
    return Estimate(
        max(one.seeds for one in ones), *(sum(values) for values in zip(*(one[1:] for one in ones), strict=True))
    )


def _durability(network: NetworkDescription, runs: Sequence[Mapping[str, Any]]) -> list[Answer]:
    unread = estimate([(1 - run["readable_share"]) * 24 * 365 for run in runs])
    source = "durability: all of its storage nodes are offline"
    if not network.is_loss_simulated or not unread.mean:
        unread = estimate([(1 - network.availability / 100) ** network.copies * 24 * 365])
        source = f"the chance that its storage nodes ({network.copies}) are all offline"
    rows = [Answer("a chunk cannot be read, and is not lost", "hours a year", unread, source)]
    hours = estimate([run["formula_repair_h"] for run in runs])
    # The loss grows with the repair time, so each statistic of the one gives that of the other.
    losses = [lost_by_formula(network, max(0.0, value)) for value in hours[1:]]
    chunks, sessions = (Estimate(hours.seeds, *values) for values in zip(*losses, strict=True))
    how = f"the formula for {network.copies} copies and the measured repair time, good to a factor of {ACCURACY}"
    by_formula = _limited(Answer("chunks lost, by formula", "a chunk-year", chunks, how), DURABLE, TOO_LOSSY)
    if network.is_loss_simulated:
        rows += _observed_loss(runs, by_formula)
    if chunks.mean:
        how = f"the same formula, for any of a session's {SESSION_CHUNKS} chunks"
        rows += [by_formula, Answer("one-hour sessions that lose a chunk", "a session-year", sessions, how)]
    if repairs := [run["repair_h"]["mean"] for run in runs if run["repair_h"]]:
        rows.append(Answer("time to a new copy", "hours", estimate(repairs), "durability"))
    return rows


def _observed_loss(runs: Sequence[Mapping[str, Any]], by_formula: Answer) -> list[Answer]:
    """Return the best estimate of the loss, which is never below the formula's, and the counted loss."""
    expected = estimate([run["lost_a_year_expected"] or 0.0 for run in runs])
    best = by_formula._replace(name="chunks lost", verdict="", doubt="")
    if expected.low > by_formula.value.mean:
        best = _limited(best._replace(value=expected, source="durability: time on a single copy"), DURABLE, TOO_LOSSY)
    years = sum(run["chunk_years"] for run in runs)
    lost = sum(run["lost"] for run in runs)
    low, high = poisson_bounds(lost)
    rate = Estimate(len(runs), lost / years, low / years, high / years, lost / years, lost / years)
    source = f"durability: {lost or 'none'} in {years:,.0f} chunk-years"
    counted = Answer("chunks lost, counted", "a chunk-year", rate, source, TOO_LOSSY * (rate.low > DURABLE))
    return [best, counted] if best.value.mean else [counted]


def _consensus(runs: Sequence[Mapping[str, Any]]) -> list[Answer]:
    lags = [run["final_lag_hours"] for run in runs]
    never = [run["virtual_s"] / HOUR_S for run in runs]  # if nothing was finalised, the lag is the whole run
    usual = estimate([hours if lag["p50"] is None else lag["p50"] for lag, hours in zip(lags, never, strict=True)])
    slow = estimate([hours if lag["max"] is None else lag["max"] for lag, hours in zip(lags, never, strict=True)])
    verdict = f"finality stalls: the protocol expects at most {LAG_EPOCHS} epochs" if slow.most > LAG_EPOCHS else ""
    longest = Answer("finality behind, at the most", "HOURs", slow, "consensus", verdict)
    return [
        Answer("finality behind", "HOURs", usual, "consensus: the median of all checkpoints"),
        # One stall is proof, and whole epochs have no meaningful interval, but one run without a stall is not.
        longest if verdict or slow.seeds > 1 else _limited(longest, LAG_EPOCHS, ""),
        Answer("slots with a block", "%", _over(runs, "filled", 100), "consensus"),
        *(
            [Answer("blocks by the Server", "%", _over(runs, "server_share_blocks", 100), "consensus")]
            if "server_share_blocks" in figures(runs)  # a run without blocks has no such share
            else []
        ),
    ]


def _calls_a_year(network: NetworkDescription) -> float:
    return YEAR_S / HOUR_S * network.simultaneous * sum(network.session_calls.values())


def chain_gb(network: NetworkDescription) -> float:
    """Return the GB that a year of blocks, session calls and reports takes on every node."""
    blocks, calls = YEAR_S / network.slot_s, _calls_a_year(network)
    reports = network.nodes * YEAR_MS / network_rules.epoch_ms(network.rules)
    if network.version["rules"] < RULES_3:  # past account states are kept
        return (blocks * BLOCK_BYTES + calls * CALL_BYTES + kept_bytes(0, 0, reports)) / 1e9
    return kept_bytes(blocks, calls, reports) / 1e9


def call_traffic_gb(network: NetworkDescription) -> float:
    """Return the GB of session calls that a node sends in a year. Each is gossiped alone, and again in its block."""
    return 2 * forwarded_copies(network.nodes) * _calls_a_year(network) * PAYLOAD_BYTES / 1e9


def _costs(network: NetworkDescription, runs: Mapping[str, Sequence[Mapping[str, Any]]]) -> list[Answer]:
    gb_a_year = YEAR_S / 1e9
    chunk_mb = network.chunk_bytes / 1_000_000
    copies = 1_000 * network.stored_gb / chunk_mb  # per node
    blocks_a_year = YEAR_S / network.slot_s
    calls, calls_a_year = network.session_calls, _calls_a_year(network)
    taken = share_of_block(calls) * network.simultaneous * network.slot_s / HOUR_S
    room = Estimate(1, *(100 * taken,) * 5)
    narrow = f"blocks have space for only {network.sessions / taken:,.3g} sessions" if taken > 1 else ""
    taken_in = network.sessions / 100 * network.session_mb * network.copies * 24 * 365 / 1_000
    chain = estimate([chain_gb(network)] * len(runs["consensus"]))
    disk = _scaled(chain, 1, network.stored_gb)
    full = f"above the {network.disk_gb} GB that a node offers"
    repairs = estimate([run["copies_made"] / run["chunk_years"] / run["copies"] for run in runs["durability"]])
    lucid = estimate([_lucid_a_year(run, "everybody", run["nodes"]) for run in runs["credits"]])
    middle = estimate([_lucid_a_year(run, "median node", 1) for run in runs["credits"]])
    rule = f"{network.sessions} sessions of {network.session_mb} MB per hour and 100 nodes"
    retained = f"{rule}, retained for {network.kept_days} days; one year of the chain"
    audits = _audits(network, 1_000 * taken_in / chunk_mb + repairs.mean * copies)
    traffic = [
        Answer(
            "traffic of gossip, look-ups, directory",
            "GB in a node-year",
            _over(runs["overlay"], "bytes_per_node_s", gb_a_year),
            "overlay",
        ),
        Answer(
            "traffic of consensus",
            "GB in a node-year",
            estimate([12 * idle_bytes(daemon_limits(network), network.nodes) / 1e9 + call_traffic_gb(network)]),
            "the daemon: blocks, reports and session calls, to each peer of a mesh",
        ),
        Answer(
            "traffic of sessions taken in",
            "GB in a node-year",
            estimate([taken_in]),
            f"{rule}, {network.copies} copies",
        ),
        Answer(
            "traffic of repairs",
            "GB in a node-year",
            _scaled(repairs, copies * chunk_mb / 1_000),
            "durability: yearly repairs per copy, times the copies on a node",
        ),
        *audits,
    ]
    whole = _sum([one.value for one in traffic])
    kb_s = _scaled(whole, 1e6 / YEAR_S)
    crowded = f"above a node's bandwidth of {network.line_kb_s:,} kB/s"
    return [
        *traffic,
        Answer("audit traffic in all", "GB in a node-year", _sum([one.value for one in audits]), "the last three rows"),
        Answer(
            "traffic in all",
            "GB in a node-year",
            whole,
            "the sum of the rows above; a node sends this much, and receives as much",
        ),
        _limited(
            Answer("traffic in all, in the mean", "kB/s a node", kb_s, "the same total"), network.line_kb_s, crowded
        ),
        _limited(Answer("disk of replicas and the chain", "GB a node", disk, retained), network.disk_gb, full),
        Answer(
            "disk of the chain",
            "GB a node-year",
            chain,
            f"the reports, {blocks_a_year:,.0f} blocks and {calls_a_year:,.0f} session calls, sized by netsim.blocks",
        ),
        Answer(
            "room in blocks that sessions take", "%", room, "their anchors, to which storage claims give way", narrow
        ),
        Answer("credits", "LUCID a node-year", lucid, "credits: the mean over all nodes"),
        Answer("credits, median node", "LUCID a node-year", middle, "credits: the node with median work"),
    ]


def daemon_limits(network: NetworkDescription) -> ReplicateLimits:
    """Return the replication limits of a daemon in the described network."""
    hours = network_rules.epoch_ms(network.rules) / HOUR_MS
    limits = network_rules.limits_of(
        network_rules.params_from_options(network.rules),
        challenge_hours=max(1, round(network.challenge_hours / hours)),
        repair_hours=max(2, round(network.repair_hours / hours)),
    )
    return replace(limits, initial_terms=StorageTerms(network.simulated_copies))


def _audits(network: NetworkDescription, arriving: float) -> list[Answer]:
    """Return the traffic of all storage checks for a node that receives `arriving` replicas a year."""
    limits = daemon_limits(network)
    epochs = YEAR_MS / limits.epoch_ms
    size = network.chunk_bytes
    sent = audit_traffic(limits, network.nodes, ceil(1e9 * network.stored_gb / size), arriving / epochs, size)
    in_flight = min(limits.holder_segments, limits.asked_bytes // SEGMENT + CHALLENGED) * challenge_bytes(size)
    takes_s = DIAL_S + in_flight / 1_000 / network.bandwidth_kb_s
    late = (
        f"a challenge takes {takes_s:.0f} s at {network.bandwidth_kb_s} kB/s, but the timeout is {ANSWER_S:.0f} s"
        if takes_s > ANSWER_S
        else ""
    )
    rows = (
        ("challenges", sent.challenges + sent.first_challenges, "samples, and one segment of each new replica", late),
        ("download audits", sent.downloads, "a node's budget", ""),
        ("witness checks", sent.witnesses, "claims and storage proofs", ""),
    )
    return [
        Answer(
            f"traffic of {name}", "GB in a node-year", estimate([each * epochs / 1e9]), f"the daemon: {how}", verdict
        )
        for name, each, how, verdict in rows
    ]


def _lucid_a_year(run: Mapping[str, Any], row: str, of: int) -> float:
    """Return the LUCID per node and year for a group of `of` nodes, extrapolated from the run's measured period."""
    earned = next(one["lucid"] for one in run["table"] if one["strategy"] == row)
    counted_s = run["virtual_s"] * run["counted_slots"] / run["slots"]
    return float(earned / of * YEAR_S / counted_s)
