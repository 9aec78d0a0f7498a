"""The built-in scenarios.

A scenario is data: its duration, its options with defaults, its faults and its workload. The code for each kind of
scenario is listed in netsim.scenario_kinds.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from random import Random
from typing import Final

from consensus.errors import LucidError
from consensus.params import MAINNET, RULES_4
from consensus.rewards.reward import OWNER_EPOCHS, OWNER_SESSIONS
from consensus.signing import KeyPair
from consensus.time_units import HOUR_MS, MINUTE_MS, WEEK_MINUTES
from netsim.engine.fault_types import Churn, Crash, Cut, Fault, Gone
from netsim.engine.links import LOSSY, TOR, LinkModel
from netsim.peers import adversaries
from netsim.peers.desktops import Desktops
from netsim.peers.metrics import OverlayMetrics
from node.network_spec.parameters import DEFAULT_RULES
from node.text.value_parsers import suggest

SEEDS: Final = 3
SAMPLES: Final = 120
Options = Mapping[str, int]
"""The options of a run. Those in DECIMAL_OPTIONS can also be floats."""
DECIMAL_OPTIONS: Final = frozenset(
    {
        *("rate", "down", "away", "sessions", "share", "dead", "lost", "crooked"),
        *("departures", "owners_leaving", "disks", "rot", "target_ppm", "replace_d", "shocks"),
    }
)
"""The rates and percentages that accept decimals."""


class UnknownScenarioError(LucidError):
    """A scenario or option does not exist or is invalid. The message lists the valid choices."""


def count_share(nodes: int, name: str, share: float, per: int = 100) -> int:
    """Return the nodes that the option `name` selects. Raise UnknownScenarioError if it rounds down to none."""
    if 0 < nodes * share < per:
        raise UnknownScenarioError(
            f"{share} {'per cent' if per == 100 else f'per {per:,}'} of {nodes} nodes is less than one node: "
            f"increase {name} to {-(-per // nodes)} or more (--option {name}={-(-per // nodes)}), or add nodes"
        )
    return int(nodes * share // per)


def option_within(options: Options, name: str, least: int, most: int) -> int:
    """Return an option's value, or raise UnknownScenarioError if it is out of range."""
    if not least <= options[name] <= most:
        raise UnknownScenarioError(f"the option {name} is {options[name]}: must be from {least} to {most} in this run")
    return options[name]


def _circuits(options: Options) -> LinkModel:
    """Return the Tor link model with the chosen latency."""
    return replace(TOR, latency_ms=options.get("latency_ms", TOR.latency_ms))


@dataclass(frozen=True, slots=True)
class Scenario:
    """A named simulation with its defaults."""

    name: str
    shows: str
    minutes: int
    options: Options
    faults: Callable[[int, Options], tuple[Fault, ...]]
    work: Callable[[OverlayMetrics, int, Options], None]
    settle_min: int = 10
    """The quiet period at the end of the run, during which the network must converge."""
    look_ups_found: int = 950
    """The number of lookups per 1,000 that must find their node."""
    kind: str = "overlay"
    """The kind of simulation, as named in netsim.scenario_kinds."""
    adversary: adversaries.Recruit | None = None
    """The adversary type. The option `adversaries` sets their number per 1,000 nodes. None is a bootstrap node."""
    is_aimed: bool = False
    """Whether the adversaries search for keys whose IDs are close to one honest node or content key."""
    links: Callable[[Options], LinkModel] = _circuits
    """Returns the link model for the given options."""
    nodes: int = 100
    """The default number of nodes."""

    @property
    def needs(self) -> tuple[str, ...]:
        """The events without which the scenario tests nothing, besides those that netsim.subjects derives."""
        return tuple(event for event, names in _NEEDED_BY.items() if self.name in names)


_NEEDED_BY: Final = {
    "crashes": (
        *("churn", "bootstrap-gone", "agree-dead", "agree-attrition", "agree-churn"),
        *("club-nights", "club-hours", "club-founder-leaves"),
    ),
    "restarts": ("bootstrap-gone",),
    "cuts": ("partition", "agree-partition"),
    "clock steps": ("agree-skew", "club-clocks"),
    "slow links": ("agree-slow",),
    "leaders killed": ("agree-leaderless",),
    "dishonest witness checks": ("poot-collude",),
    "wash sessions": ("poot-wash",),
    "censoring blocks": ("poot-censor",),
    "false storage claims": ("poot-overclaim",),
    "idle slots": ("poot-preempt",),
    "first ranks given up": ("poot-withhold",),
}


def keys_of(seed: int, number: int) -> KeyPair:
    """Return the key pair of a node in a run."""
    return KeyPair.from_seed(Random(f"{seed}/{number}").randbytes(32))  # noqa: S311 - a simulation, no secret


def _nothing(_nodes: int, _options: Options) -> tuple[Fault, ...]:
    return ()


def _no_work(_measures: OverlayMetrics, _until: int, _options: Options) -> None:
    """Schedule nothing, for scenarios whose workload is determined by their options."""


def _steady(measures: OverlayMetrics, until: int, options: Options) -> None:
    """Schedule the default workload of messages and lookups, from when all nodes have joined until `until`."""
    start = measures.begun + options["join_s"] * 1000 + 2 * MINUTE_MS
    measures.messages(options["messages"], start, max(1, until - start))
    measures.look_ups_between(options["look_ups"], start, max(1, until - start))


def _burst(measures: OverlayMetrics, _until: int, options: Options) -> None:
    """Schedule all messages in one burst."""
    start = measures.begun + options["join_s"] * 1000 + 5 * MINUTE_MS
    measures.messages(options["messages"], start, options["burst_ms"])


def _churn(nodes: int, options: Options) -> tuple[Fault, ...]:
    """Return a fault that repeatedly takes all but the bootstrap nodes offline.

    A node is online for a mean of 100 / `rate` hours, then offline for ten minutes.
    """
    if not options["rate"]:
        return ()
    begin = options["join_s"] * 1000 + 3 * MINUTE_MS
    session = int(HOUR_MS * 100 // options["rate"])
    return (
        Churn(begin, begin + options["churn_min"] * MINUTE_MS, session, 10 * MINUTE_MS, tuple(range(SEEDS, nodes))),
    )


def _datagrams(options: Options) -> LinkModel:
    """Return the Tor link model with frames treated as unreliable datagrams."""
    links = replace(LOSSY, latency_ms=_circuits(options).latency_ms)
    return replace(links, loss=options["loss"], doubled=options["doubled"], overtaken=options["overtaken"])


def _partition(nodes: int, options: Options) -> tuple[Fault, ...]:
    """Return a temporary partition of the network into two halves."""
    begin = options["join_s"] * 1000 + 5 * MINUTE_MS
    half = nodes // 2
    one = tuple(range(half))
    other = tuple(range(half, nodes))
    span = options["cut_min"] * MINUTE_MS
    return (Cut("east", begin, one, other, span), Cut("west", begin, other, one, span)) if span else ()


def _seeds_gone(nodes: int, options: Options) -> tuple[Fault, ...]:
    """Return faults that remove all bootstrap nodes permanently and later restart a third of the others within a
    minute.

    The restarts are listed individually, because a MassRestart would spend part of its share on the departed nodes.
    """
    begin = options["join_s"] * 1000 + 5 * MINUTE_MS
    seeds = min(SEEDS, nodes - 1)
    gone = Gone(tuple(range(seeds)), begin)
    others = nodes - seeds
    count = count_share(others, "share", min(options["share"], 100))
    again = (
        Crash(seeds + others * turn // count, begin + 5 * MINUTE_MS + MINUTE_MS * turn // count, 2 * MINUTE_MS)
        for turn in range(count)
    )
    return (gone, *again)


def _targeted_lookups(measures: OverlayMetrics, until: int, options: Options) -> None:
    """Schedule the steady workload plus repeated lookups of the node that the adversaries target."""
    _steady(measures, until, options)
    start = measures.begun + options["join_s"] * 1000 + 2 * MINUTE_MS
    measures.message_of_target(start)
    measures.look_ups_of_target(options["sought"], start, max(1, until - start))


def _content_lookups(measures: OverlayMetrics, until: int, options: Options) -> None:
    """Schedule the steady workload plus repeated lookups of content that one honest node provides."""
    _steady(measures, until, options)
    start = measures.begun + options["join_s"] * 1000 + 2 * MINUTE_MS
    measures.provide_of_target(adversaries.CONTENT, start)
    later = start + MINUTE_MS
    measures.look_ups_of_content(adversaries.CONTENT, options["sought"], later, max(1, until - later))


def _desktops(measures: OverlayMetrics, until: int, options: Options) -> None:
    """Schedule lookups, messages from the bootstrap nodes, and shared desktops between the other nodes."""
    if len(measures.world.nodes) < SEEDS + 2:
        raise UnknownScenarioError(
            f"the {SEEDS} bootstrap nodes share no desktops, and a host needs a guest: use --nodes {SEEDS + 2} or more"
        )
    start = measures.begun + options["join_s"] * 1000 + 2 * MINUTE_MS
    measures.messages(options["messages"], start, max(1, until - start), senders=[*range(SEEDS)])
    measures.look_ups_between(options["look_ups"], start, max(1, until - start))
    desktops = Desktops(measures, keys_of, options["stay_min"], SEEDS)
    desktops.share(options["desktops"], start, until)
    measures.desktops = desktops


_COMMON: Final = {"join_s": 60, "messages": 60, "look_ups": 200, "latency_ms": TOR.latency_ms}
_SIEGE: Final = {"sybils": 400, "links": 100, "rate": 200, "latency_ms": 25, "spread": 0, "least": 1_000, "flood": 0}
_RULES: Final = {"rules": DEFAULT_RULES, "adoption_era": 0, "rules_3_era": 0, "rules_4_era": 0}
_AGREE: Final = {"latency_ms": TOR.latency_ms, **_RULES}
_ECONOMY: Final = {"sessions": 100 * OWNER_SESSIONS // OWNER_EPOCHS, **_RULES}
"""By default each node closes as many sessions as can earn a reward."""
_SHORT_ERAS: Final = {"hour_slots": 3, "era_hours": 3, "report_slots": 6, "voter_hours": 0}
"""The shortest epochs and eras, and no waiting time for newcomers, so that voters change within a short run."""
_HOURLY: Final = {"slot_ms": 900_000, "hour_slots": 4, "report_slots": 10}
"""Epochs of an hour, as on mainnet, but with so few slots that weeks are affordable."""


def _consensus(options: Options) -> Options:
    """Return the options of a consensus scenario. It offers `voters` unless it has its own idea of who votes."""
    has_roles = not options.keys().isdisjoint({"founders", "guests", "crooked", "lies_from"})
    return {**_AGREE, **({} if has_roles else {"voters": 0}), **options}


SCENARIOS: Final[Mapping[str, Scenario]] = {
    scenario.name: scenario
    for scenario in (
        Scenario(
            "bootstrap",
            "a network forms around three bootstrap nodes, then gossips, runs lookups and syncs its peer directories",
            60,
            _COMMON,
            _nothing,
            _steady,
        ),
        Scenario(
            "churn",
            "`rate` per cent of the nodes go offline each hour and return (try 5, 20 or 50)",
            60,
            {**_COMMON, "rate": 20, "churn_min": 40},
            _churn,
            _steady,
            look_ups_found=850,
        ),
        Scenario(
            "desktops",
            "under churn, guests find hosts by session ID, stay for `stay_min` minutes, disconnect and reconnect",
            180,
            {**_COMMON, "rate": 20, "churn_min": 160, "desktops": 100, "stay_min": 45},
            _churn,
            _desktops,
            look_ups_found=850,
        ),
        Scenario(
            "partition",
            "the network splits into two halves that both keep writing, then heals",
            50,
            {**_COMMON, "cut_min": 15},
            _partition,
            _steady,
            settle_min=15,
            look_ups_found=500,
        ),
        Scenario(
            "burst",
            "500 messages within a second",
            25,
            {"join_s": 60, "messages": 500, "burst_ms": 1000, "latency_ms": TOR.latency_ms},
            _nothing,
            _burst,
        ),
        Scenario(
            "bootstrap-gone",
            "all bootstrap nodes leave, then a third of the others restart and rejoin through the peer directory",
            45,
            {**_COMMON, "share": 33},
            _seeds_gone,
            _steady,
            settle_min=15,
            look_ups_found=850,
        ),
        Scenario(
            "lossy",
            "frames are lost, duplicated and reordered like datagrams; anti-entropy fills the gaps",
            45,
            {**_COMMON, "loss": 50, "doubled": 20, "overtaken": 100},
            _nothing,
            _steady,
            look_ups_found=750,  # a lost request is not retried
            links=_datagrams,
        ),
        Scenario(
            "eclipse",
            "`adversaries` per 1,000 nodes answer every lookup with each other's IDs",
            45,
            {**_COMMON, "adversaries": 200},
            _nothing,
            _steady,
            adversary=adversaries.RandomIdEclipse,
        ),
        Scenario(
            "sybil-flood",
            "adversaries with IDs close to one honest node hide it from lookups, but not from the peer directory",
            45,
            {**_COMMON, "adversaries": 200, "sought": 40},
            _nothing,
            _targeted_lookups,
            adversary=adversaries.TargetedEclipse,
            is_aimed=True,
        ),
        Scenario(
            "content-eclipse",
            "adversaries with IDs close to a key drop its provider records, and half of them return false providers",
            45,
            {**_COMMON, "adversaries": 200, "sought": 40},
            _nothing,
            _content_lookups,
            adversary=adversaries.ContentEclipse,
            is_aimed=True,
        ),
        Scenario(
            "spam",
            "adversaries flood the meshes with GRAFT, IHAVE and IWANT, and with invalid messages",
            45,
            {**_COMMON, "adversaries": 200},
            _nothing,
            _steady,
            adversary=adversaries.MeshSpam,
        ),
        Scenario(
            "replay",
            "adversaries resend old messages to other nodes",
            45,
            {**_COMMON, "adversaries": 200},
            _nothing,
            _steady,
            adversary=adversaries.Replayer,
        ),
        Scenario(
            "durability",
            "a year of storage: `departures` per cent of the storage nodes leave monthly, "
            "`liars` per cent fake replicas",
            367 * 24 * 60,
            {
                "copies": 5,
                "departures": 20,
                "replace_d": 0,
                "shocks": 0,
                "shock_share": 10,
                "repair_h": 24,
                "challenge_h": 0,
                "chunks": 100,
                "owners_online": 0,
                "liars": 10,
                "withholders": 0,
                "away": 0,
                "disks": 0,
                "rot": 0,
                "chunk_mb": 12,
                "kb_s": 50,
                "target_ppm": 1000,
            },
            _nothing,
            _no_work,
            settle_min=26 * 60,
            kind="durability",
        ),
        Scenario(
            "leases",
            "five years on small disks: owners depart without deleting, and lapsed replicas make way for new ones",
            5 * 365 * 24 * 60,
            {
                "lease_d": 730,
                "copies": 5,
                "owners": 2,
                "owners_leaving": 20,
                "departures": 10,
                "disk_chunks": 22,
                "halt_d": 0,
            },
            _nothing,
            _no_work,
            settle_min=24 * 60,
            kind="leases",
            nodes=7,
        ),
        *(
            Scenario(name, shows, minutes, {**_SIEGE, **options}, _nothing, _no_work, settle_min=0, kind="siege")
            for name, shows, minutes, options in (
                ("gossip-calm", "the baseline for the published gossip attacks, without attackers", 4, {"sybils": 0}),
                (
                    "gossip-eclipse-one",
                    "after one minute, `sybils` Sybils per 100 honest nodes connect to one publisher",
                    4,
                    {"sybils": 100, "links": 1},
                ),
                (
                    "gossip-eclipse-net",
                    "Sybils with `links` connections each join every mesh and drop all messages",
                    4,
                    {},
                ),
                (
                    "gossip-eclipse-publishers",
                    "Sybils join the meshes of all publishers (a tenth of the nodes) and drop all messages",
                    4,
                    {"sybils": 100},
                ),
                (
                    "gossip-censor",
                    "Sybils in every mesh drop the messages of one publisher and forward the rest",
                    4,
                    {"sybils": 200},
                ),
                ("gossip-degrade", "Sybils in every mesh drop half of all messages", 4, {"sybils": 200}),
                (
                    "gossip-degrade-little",
                    "Sybils with 20 connections each drop one message in ten",
                    4,
                    {"sybils": 250, "links": 20},
                ),
                (
                    "gossip-cold-boot",
                    "Sybils join together with the honest nodes, before any mesh exists",
                    4,
                    {"links": 20},
                ),
                ("gossip-cold-boot-dense", "like gossip-cold-boot, with 100 connections per Sybil", 4, {}),
                (
                    "gossip-covert-flash",
                    "Sybils join with the honest nodes, behave for two minutes, then all start dropping messages",
                    6,
                    {"links": 20},
                ),
                ("gossip-dawn", "Sybils join ten seconds before the honest nodes", 4, {"links": 20}),
                (
                    "gossip-colocation",
                    "Sybils share a few IP addresses; Tor hides addresses, so this equals a cold boot",
                    4,
                    {"links": 20},
                ),
            )
        ),
        *(
            Scenario(name, shows, 12 * 60, _consensus(options), _nothing, _no_work, settle_min=0, kind="agreement")
            for name, shows, options in (
                ("agree-steady", "consensus in which every node votes", {}),
                (
                    "agree-partition",
                    (
                        "`share` per cent of the nodes, including the founder, "
                        "are cut off for a third of the run in `times` intervals"
                    ),
                    {"share": 30, "times": 1},
                ),
                ("agree-dead", "`dead` per cent of the nodes fail permanently after one epoch", {"dead": 20}),
                ("agree-attrition", "`lost` per cent of the nodes leave permanently, one at a time", {"lost": 10}),
                (
                    "agree-churn",
                    "every node, except the founder under rules 1, is offline for `down` per cent of the time",
                    {"down": 10, "rank_ms": MAINNET.rank_ms, "rule": int(MAINNET.leader_rule)},
                ),
                (
                    "agree-skew",
                    "a third of the clocks are `skew` seconds fast and a third are equally slow",
                    {"skew": 2},
                ),
                (
                    "agree-slow",
                    "all links, or those of `share` per cent of the nodes, have a latency of `latency_ms`",
                    {"latency_ms": 5_000, "share": 100},
                ),
                (
                    "agree-equivocate",
                    "`crooked` per cent of the nodes sign conflicting votes and blocks",
                    {"crooked": 20},
                ),
                ("agree-leaderless", "the first leader of every slot is killed just before the slot", {}),
            )
        ),
        *(
            Scenario(name, shows, 60 * hours, _consensus(options), _nothing, _no_work, 0, kind="agreement", nodes=nodes)
            for name, shows, nodes, hours, options in (
                (
                    "club-nights",
                    "`sleepers` nodes, starting with the founder, are off for `sleep_h` hours every day",
                    3,
                    48,
                    {"sleepers": 1, "sleep_h": 8, "apart_h": 0},
                ),
                (
                    "club-hours",
                    "`servers` stay on, laptops keep random hours, and `idle` members store nothing",
                    7,
                    15 * 24,
                    # A newcomer is a member in the second era, and can gain a vote by work in the third.
                    {"founders": 3, "servers": 2, "idle": 2, "vrf": 0, "rules": RULES_4, "voter_hours": 24, **_HOURLY},
                ),
                ("club-founder-leaves", "the founder leaves permanently after `after_h` hours", 3, 48, {"after_h": 10}),
                (
                    "club-clocks",
                    "`wrong` nodes, starting with the founder, reboot with a clock error that is corrected later",
                    3,
                    24,
                    {"wrong": 1, "error_s": 3_600, "ahead": 0},
                ),
                (
                    "club-grows",
                    "a network grows from `founders` nodes; some newcomers are admitted, the others qualify by work",
                    100,
                    5,
                    # A block holds four registrations, so an era needs this many epochs to register 100 nodes.
                    {"founders": 1, "admitted": 8, **_SHORT_ERAS, "era_hours": 12},
                ),
                (
                    "club-liar",
                    "the last node votes and proposes on both sides of a partition (with three nodes, the chain forks)",
                    4,
                    18,
                    {"lies_from": 3},
                ),
                (
                    "club-changes",
                    "the voters admit `guests` nodes and dismiss `dismissed` founders",
                    5,
                    5,
                    {"guests": 2, "dismissed": 1, "lies_from": 0, "reports": 1, "clock_check": 1, **_SHORT_ERAS},
                ),
                (
                    "club-life",
                    "a club that must stay safe and recover, whatever a scenario file or `safety` lets happen to it",
                    3,
                    2,
                    {
                        "founders": 1,
                        "lies_from": 0,
                        "reports": 0,
                        "strict": 0,
                        "vrf": 0,
                        **_SHORT_ERAS,
                    },
                ),
            )
        ),
        *(
            Scenario(
                name, shows, 2 * WEEK_MINUTES, {**_ECONOMY, **options}, _nothing, _no_work, settle_min=0, kind="economy"
            )
            for name, shows, options in (
                (
                    "poot-baseline",
                    "the distribution of slots and rewards when all nodes are honest",
                    {"rule": 1, "stored_gb": 50, "away": 5},
                ),
                (
                    "poot-rank17",
                    (
                        "17 identities each just outweigh the best node, "
                        "under every leader rule or `rule` (1 sortition, 2 rank, 3 bands)"
                    ),
                    {"rule": 0, "identities": 17},
                ),
                (
                    "poot-split",
                    "an operator with `share` per cent of the work splits it into 1 to 50 identities, or into `n`",
                    {"share": 10, "n": 0, "rule": 1},
                ),
                (
                    "poot-collude",
                    (
                        "5 to 33 per cent of the nodes, or `share`, attest `times` the real work for each other and "
                        "none for the rest"
                    ),
                    {
                        "share": 0,
                        "times": 10,
                        "real": 100,
                        "colluders": 0,
                        "tactic": 0,
                        "away": 5,
                        "gone_h": 0,
                        "sleep_h": 0,
                    },
                ),
                (
                    "poot-wash",
                    "an operator opens sessions only to earn rewards, with `owners` accounts, or with 0, 10 and 100",
                    {"share": 10, "identities": 10, "owners": 0},
                ),
                (
                    "poot-censor",
                    "an operator's blocks omit the reports of all other nodes",
                    {"share": 20, "identities": 10},
                ),
                (
                    "poot-overclaim",
                    "an operator claims up to 20 per cent more storage than it has",
                    {"share": 20},
                ),
                (
                    "poot-preempt",
                    "an operator publishes in every idle slot in which it is a leader of any rank",
                    {"share": 10, "identities": 1},
                ),
                (
                    "poot-withhold",
                    "an operator withholds blocks to bias the next leader election, with one identity and with several",
                    {"share": 20, "identities": 20},
                ),
            )
        ),
    )
}


def named(name: str) -> Scenario:
    """Return the scenario with the given name, or raise UnknownScenarioError."""
    if name not in SCENARIOS:
        if suggestion := suggest(name, SCENARIOS):
            raise UnknownScenarioError(
                f"there is no scenario {name}{suggestion} `lucid-netsim list` shows all scenarios"
            )
        raise UnknownScenarioError(
            f"there is no scenario {name}: choose one of {', '.join(SCENARIOS)}, or a scenario file ending in .toml"
        )
    return SCENARIOS[name]
