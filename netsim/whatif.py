"""What-if forecasts: durability, finality, traffic, disk use and rewards for a network described in TOML.

    TOML ──→ description ──→ four scenarios with several seeds each ──→ estimates with confidence intervals

This module simulates nothing itself. It runs durability, agree-churn, churn and poot-baseline with suitable options and
combines their measurements. Values that no simulation covers (session traffic, rare losses, block payloads)
are calculated from those measurements and from netsim.blocks, and audit traffic by the daemon's own estimate. Each
estimate states its source.
"""

import tomllib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from math import ceil
from pathlib import Path
from typing import Annotated, Any, Final, NamedTuple, get_type_hints

from consensus.merkle import SEGMENT
from consensus.params import MAINNET, LeaderRule
from consensus.replicas.deposits import CHALLENGED
from consensus.replicas.placement import REPLICAS
from consensus.replicas.terms import COPIES_MAX, StorageTerms
from netsim import network_rules
from netsim.blocks import BLOCK_BYTES, CALL_BYTES, PAYLOAD_BYTES, calls_of, share_of_block
from netsim.catalogue import named
from netsim.consensus.checks import LAG_EPOCHS
from netsim.replicas.census import poisson_bounds
from netsim.replicas.loss import (
    ACCURACY,
    SESSION_CHUNKS,
    YEAR_MS,
    Hazard,
    LossModel,
    YearlyLoss,
    yearly_loss,
    yearly_rate,
)
from netsim.replicas.population import DAY_MS
from netsim.results.batch import figures
from netsim.results.significance import Estimate, estimate
from netsim.scenarios import FILE_BYTES_MAX, UnknownScenarioError, format_option
from node.exits import UsageError
from node.files.input_files import read_input
from node.network_spec.parameters import DEFAULT_RULES, NAMES, PARAMETERS, differences, fitted, resolve
from node.overlay.expected_traffic import audit_traffic, challenge_bytes
from node.overlay.replicas.custody import HOUR_MS, ReplicateLimits
from node.text.value_parsers import decode_text

YEAR_S: Final = 365 * 86_400
HOUR_S: Final = 3_600
DURABLE: Final = 1e-3
"""The acceptable number of lost chunks per chunk-year."""
TOO_LOSSY: Final = f"above the target of {DURABLE:g}"
ANSWER_S: Final = ReplicateLimits().answer_ms / 1_000
DIAL_S: Final = 45
"""The time that a first contact over Tor can take."""
DEFAULT_COPIES: Final = named("durability").options["copies"]
EPOCH_LEAST_MS: Final = HOUR_MS // 4
"""The shortest epoch that the forecast's durability simulation supports. For shorter ones it uses mainnet's."""
RULES: Final = {rule.name.lower(): rule for rule in LeaderRule}
ALIASES: Final = {"copies": "replicas", "departures": "departure", "replace_d": "replace_days", "disks": "disk_failure"}
"""The options of the durability scenario that a description accepts for its own keys."""


class FieldRange(NamedTuple):
    """The valid range and the description of a number in the file."""

    low: int
    high: int
    means: str
    has_decimals: bool = False

    def complaint(self, value: Any) -> str:
        """Return why a value is invalid, or an empty string."""
        types, kind = ((int, float), "number") if self.has_decimals else ((int,), "whole number")
        is_valid = type(value) in types and self.low <= value <= self.high
        return "" if is_valid else f"must be a {kind} from {self.low:,} to {self.high:,} ({self.means})"


@dataclass(frozen=True, slots=True)
class NetworkDescription:
    """An operator's description of a network."""

    nodes: Annotated[int, FieldRange(2, 100_000, "number of registered nodes")] = 100
    availability: Annotated[
        float, FieldRange(50, 100, "percentage of the time that a node is online", has_decimals=True)
    ] = 95
    departure: Annotated[
        float, FieldRange(0, 90, "percentage of nodes that leave permanently each month", has_decimals=True)
    ] = 20
    replace_days: Annotated[
        float, FieldRange(0, 3_650, "days until a node that left is replaced", has_decimals=True)
    ] = 0
    shocks: Annotated[
        float, FieldRange(0, 365, "events per year that destroy many nodes at once", has_decimals=True)
    ] = 0
    shock_share: Annotated[int, FieldRange(1, 100, "percentage of nodes that such an event destroys")] = 10
    disk_gb: Annotated[int, FieldRange(1, 100_000, "median disk space that a node offers, in GB")] = 100
    bandwidth_kb_s: Annotated[int, FieldRange(1, 1_000_000, "rate of one transfer between two nodes, in kB/s")] = 300
    line_kb_s: Annotated[
        int, FieldRange(1, 1_000_000, "bandwidth per node and direction that Lucid may use for all transfers, in kB/s")
    ] = 500
    latency_ms: Annotated[int, FieldRange(1, 60_000, "median one-way latency between two nodes, in ms")] = 250
    replicas: Annotated[
        int, FieldRange(2, COPIES_MAX, "copies of each chunk; a real network asks for at least three")
    ] = DEFAULT_COPIES
    repair_hours: Annotated[int, FieldRange(2, 720, "hours without a response before a storage node is replaced")] = 24
    challenge_hours: Annotated[
        int, FieldRange(1, 360, "hours between challenges of a storage node, at most half of repair_hours")
    ] = ReplicateLimits().challenge_hours
    disk_failure: Annotated[
        float,
        FieldRange(0, 90, "percentage of disks that fail each year while their node keeps running", has_decimals=True),
    ] = 2
    slot_s: Annotated[int, "slot length in seconds"] = MAINNET.slot_ms // 1_000
    slot_timeout_ms: Annotated[int, PARAMETERS["rank_ms"]] = MAINNET.rank_ms
    sessions: Annotated[float, FieldRange(1, 10_000, "sessions closed per hour and 100 nodes", has_decimals=True)] = 10
    session_mb: Annotated[int, FieldRange(1, 100_000, "mean session size in MB")] = 60
    kept_days: Annotated[int, FieldRange(1, 3_650, "retention period of a session, in days")] = 90
    leader_rule: Annotated[str, "sortition, rank or bands"] = "sortition"
    network: Annotated[str, "a network file, relative to this file, that supplies the parameters not set here"] = ""
    parameters: Mapping[str, int] = field(default_factory=dict)
    """All consensus parameters that differ from mainnet's. A file sets them by name, like the other keys."""

    @property
    def rules(self) -> dict[str, int]:
        """The network's consensus parameters as scenario options."""
        own = {"slot_s": self.slot_s, "rank_ms": self.slot_timeout_ms}
        params = fitted(MAINNET, {**self.parameters, **own})
        return {
            **differences(replace(params, leader_rule=MAINNET.leader_rule), MAINNET),
            "rule": RULES[self.leader_rule],
        }

    @property
    def version(self) -> dict[str, int]:
        """The network's version of the rules as scenario options."""
        return network_rules.version_options_of(Path(self.network)) if self.network else {"rules": DEFAULT_RULES}

    @property
    def storage(self) -> dict[str, int]:
        """The network's storage terms as scenario options."""
        stated = network_rules.storage_options_of(Path(self.network)) if self.network else {}
        return stated | {"copies": self.replicas}

    @property
    def copies(self) -> int:
        """The copies of each chunk. A small network has only as many as the owner has other members."""
        return min(self.replicas, self.nodes - 1)

    @property
    def simulated_copies(self) -> int:
        """The copies in the durability simulation, whose replication code always asks for at least three."""
        return max(REPLICAS, self.copies)

    @property
    def holders_least(self) -> int:
        """The fewest storage nodes of the durability simulation. It needs spare ones to measure the repair time."""
        return 2 * self.simulated_copies

    @property
    def is_loss_simulated(self) -> bool:
        """Whether the losses in the durability simulation apply to this network."""
        return self.copies == self.simulated_copies and self.nodes >= self.holders_least

    @property
    def stored_gb(self) -> float:
        """The GB of replicas that a node stores for others in the steady state."""
        return self.sessions / 100 * self.session_mb * self.copies * 24 * self.kept_days / 1_000


class Part(NamedTuple):
    """One of the simulations that a forecast runs."""

    name: str
    words: tuple[str, ...]
    """The arguments of `lucid-netsim run`."""
    nodes: int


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


WHOLE: Final = {"durability": 100, "consensus": 40, "overlay": 150, "credits": 2_000}
"""The maximum number of nodes in each of the forecast's simulations, unless --whole is given."""
EXAMPLE_HEAD: Final = (
    "# A network description for `lucid-netsim what-if`. Every line is optional and shows the default.\n"
    "# You can also set any consensus parameter that `lucid-netsim explain agree-steady` lists.\n"
)


def _keys() -> dict[str, FieldRange | str]:
    """Return the range or the description of each key that is a field of the description."""
    hints = get_type_hints(NetworkDescription, include_extras=True)
    return {name: hint.__metadata__[0] for name, hint in hints.items() if name != "parameters"}


def example() -> str:
    """Return a description file with every key, its default and its meaning."""
    lines = []
    for name, span in _keys().items():
        value = getattr(NetworkDescription(), name)
        comment = f"{span.means} ({span.low:,} to {span.high:,})" if isinstance(span, FieldRange) else span
        literal = f'"{value}"' if isinstance(value, str) else str(value)
        mark = "# " if name == "slot_timeout_ms" else ""  # unless it is set, it is fitted to the slot
        lines.append(f"{f'{mark}{name} = {literal}':<28}# {comment}\n")
    return EXAMPLE_HEAD + "".join(lines)


def read(path: Path) -> NetworkDescription:
    """Read a description or a network file. Raise UnknownScenarioError listing every mistake, or OSError."""
    try:
        text = decode_text(read_input(path, FILE_BYTES_MAX, "network description", may_be_empty=True))
        table = {"network": path.name} if text.startswith(network_rules.NETWORK_FILE) else tomllib.loads(text)
    except ValueError as error:
        raise UnknownScenarioError(f"{path} is not TOML: {error}") from error
    for alias, key in ALIASES.items():
        if alias in table:
            if key in table:
                raise UnknownScenarioError(f"{path}: {alias} is another name for {key}: remove one of them")
            table[key] = table.pop(alias)
    spans = _keys()
    file = table.get("network", "")
    known = dict.fromkeys([*spans, *NAMES])
    wrong = [f"{key} is unknown: the valid keys are {', '.join(known)}" for key in table if key not in known]
    settings = _take_parameters(table, wrong)
    for key, value in table.items():
        span = spans.get(key)
        if isinstance(span, FieldRange) and (complaint := span.complaint(value)):
            wrong.append(f"{key} is {value!r}: {complaint}")
    if not isinstance(file, str):
        wrong.append(f"network is {file!r}: must be the name of a file")
    if wrong:
        raise UnknownScenarioError(f"{path}: {'; '.join(wrong)}")
    network = NetworkDescription(**table | {"network": file and str(path.parent / file)})
    network = _with_parameters(network, settings, path)
    if file and "replicas" not in table:
        network = replace(network, replicas=network_rules.storage_options_of(Path(network.network))["copies"])
    if "challenge_hours" not in table:
        network = replace(network, challenge_hours=min(network.challenge_hours, network.repair_hours // 2))
    if 2 * network.challenge_hours > network.repair_hours:
        raise UnknownScenarioError(
            f"{path}: challenge_hours is {network.challenge_hours}, "
            f"but two challenges must fit into repair_hours ({network.repair_hours})"
        )
    return network


def _take_parameters(table: dict[str, Any], wrong: list[str]) -> dict[str, int]:
    """Remove the consensus parameters from a description and return them. Add their type errors to `wrong`."""
    settings = {key: table.pop(key) for key in [*table] if key in NAMES}
    if isinstance(rule := settings.get("leader_rule"), str) and rule in RULES:
        settings["leader_rule"] = int(RULES[rule])
    for key, value in settings.items():
        if type(value) is not int:
            expected = f"one of {', '.join(RULES)}" if key == "leader_rule" else "a whole number"
            wrong.append(f"{key} is {value!r}: must be {expected}")
    return settings


def _with_parameters(network: NetworkDescription, settings: Mapping[str, int], path: Path) -> NetworkDescription:
    """Return a description with the parameters of its network file, overridden by its own settings."""
    defaults = fitted(MAINNET, network_rules.options_of(Path(network.network))) if network.network else MAINNET
    try:
        params = resolve(settings, defaults)
    except UsageError as error:
        raise UnknownScenarioError(f"{path}: {error}") from error
    return replace(
        network,
        slot_s=params.slot_ms // 1_000,
        slot_timeout_ms=params.rank_ms,
        leader_rule=params.leader_rule.name.lower(),
        parameters=differences(params, MAINNET),
    )


def deviations(network: NetworkDescription) -> list[str]:
    """Return one message for each way in which the simulations deviate from the description."""
    epoch = network_rules.epoch_ms(network.rules)
    notes = []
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
    rules = network.rules
    version = network.version
    epoch = network_rules.epoch_ms(rules) / HOUR_MS
    is_short = network_rules.epoch_ms(rules) < EPOCH_LEAST_MS
    watched = 1.0 if is_short else epoch
    return [
        part(
            "durability",
            "durability",
            90 * 24 * 60,
            departures=network.departure,
            repair_h=max(2, round(network.repair_hours / watched)),
            challenge_h=max(1, round(network.challenge_hours / watched)),
            kb_s=network.bandwidth_kb_s,
            chunks=100,
            copies=network.simulated_copies,
            replace_d=network.replace_days if network.is_loss_simulated else 0,
            shocks=network.shocks,
            shock_share=network.shock_share,
            liars=0,
            away=away,
            disks=network.disk_failure,
            target_ppm=0,
            **({} if is_short else rules),
        ),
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


def _costs(network: NetworkDescription, runs: Mapping[str, Sequence[Mapping[str, Any]]]) -> list[Answer]:
    gb_a_year = YEAR_S / 1e9
    chunk_mb = runs["durability"][0]["options"]["chunk_mb"]
    copies = 1_000 * network.stored_gb / chunk_mb  # per node
    blocks_a_year = YEAR_S / network.slot_s
    sessions_a_year = network.sessions / 100 * network.nodes * 24 * 365  # every node stores the whole chain
    calls = calls_of(-(-network.session_mb // chunk_mb), network.slot_s)
    calls_a_year = sessions_a_year * sum(calls.values())
    taken = share_of_block(calls) * sessions_a_year / blocks_a_year
    room = Estimate(1, *(100 * taken,) * 5)
    narrow = f"blocks have space for only {network.sessions / taken:,.3g} sessions" if taken > 1 else ""
    taken_in = network.sessions / 100 * network.session_mb * network.copies * 24 * 365 / 1_000
    executed = (blocks_a_year * BLOCK_BYTES + calls_a_year * CALL_BYTES) / 1e9
    chain = _scaled(
        _over(runs["consensus"], "disk_bytes_per_hour", YEAR_S * 1_000 / network_rules.epoch_ms(network.rules) / 1e9),
        1,
        executed,
    )
    travels = 2 * calls_a_year * PAYLOAD_BYTES / 1e9
    disk = _scaled(chain, 1, network.stored_gb)
    full = f"above the {network.disk_gb} GB that a node offers"
    repairs = estimate([run["copies_made"] / run["chunk_years"] / run["copies"] for run in runs["durability"]])
    lucid = estimate([_lucid_a_year(run, "everybody", run["nodes"]) for run in runs["credits"]])
    middle = estimate([_lucid_a_year(run, "median node", 1) for run in runs["credits"]])
    rule = f"{network.sessions} sessions of {network.session_mb} MB per hour and 100 nodes"
    retained = f"{rule}, retained for {network.kept_days} days; one year of the chain"
    audits = _audits(network, chunk_mb, 1_000 * taken_in / chunk_mb + repairs.mean * copies)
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
            _scaled(_over(runs["consensus"], "bytes_per_node_s", gb_a_year), 1, travels),
            "consensus: each record once, session calls twice",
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
            f"consensus; {blocks_a_year:,.0f} blocks and {calls_a_year:,.0f} session calls, sized by netsim.blocks",
        ),
        Answer(
            "room in blocks that sessions take", "%", room, f"gas of {sum(calls.values())} calls per session", narrow
        ),
        Answer("credits", "LUCID a node-year", lucid, "credits: the mean over all nodes"),
        Answer("credits, median node", "LUCID a node-year", middle, "credits: the node with median work"),
    ]


def _audits(network: NetworkDescription, chunk_mb: int, arriving: float) -> list[Answer]:
    """Return the traffic of all storage checks for a node that receives `arriving` replicas a year."""
    hours = network_rules.epoch_ms(network.rules) / HOUR_MS
    limits = network_rules.limits_of(
        network_rules.params_from_options(network.rules),
        challenge_hours=max(1, round(network.challenge_hours / hours)),
        repair_hours=max(2, round(network.repair_hours / hours)),
    )
    limits = replace(limits, initial_terms=StorageTerms(network.simulated_copies))
    epochs = YEAR_MS / limits.epoch_ms
    size = chunk_mb * 1_000_000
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
