"""Fault plans: lists of timed faults that are validated before the run starts.

Times count from the start of the simulation, and nodes are given by index. In TOML, each fault is a table with the
fields of its class in netsim.engine.fault_types. A time is a duration with a unit, or a number of milliseconds:

    [[crash]]
    node = 3
    at = "4m"
    down_ms = 60_000

`expand` turns random faults (`Churn`, `MassRestart`) into individual crashes, so that shrinking can remove them one by
one. `Hours` take precedence over all other faults: nothing starts a node outside its hours.
"""

import re
import tomllib
from argparse import ArgumentTypeError
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import MISSING, Field, asdict, dataclass, fields, replace
from functools import partial
from math import inf
from typing import Final

from consensus.errors import LucidError
from netsim.engine import fault_injection
from netsim.engine.clocks import DRIFT_PPM_MAX
from netsim.engine.fault_types import (
    EVIDENCE,
    KINDS,
    Admit,
    Backup,
    Churn,
    Crash,
    Cut,
    Dismiss,
    DriftClock,
    Fault,
    FetchCheckpoint,
    Freeze,
    FullDisk,
    Gone,
    Heal,
    Hours,
    Join,
    Leave,
    MassRestart,
    MissingDisk,
    Repair,
    Restart,
    Restore,
    RottenDisk,
    Slow,
    StepClock,
    WrongClock,
)
from netsim.engine.hours import off_times, read_week
from netsim.engine.links import QUANTILE_BITS, exponential
from netsim.engine.seeds import derive
from netsim.engine.world import World
from node.text.value_parsers import duration


class InvalidPlanError(LucidError):
    """A fault plan is invalid or contradictory. The message lists every reason."""


@dataclass(frozen=True, slots=True)
class Plan:
    """Faults in any order. Simultaneous faults are applied in the order listed."""

    faults: tuple[Fault, ...] = ()

    @property
    def end(self) -> int:
        """The time at which the last fault ends, in ms from the start. For a permanent fault, its start counts."""
        return max((_end(fault) for fault in self.faults), default=0)


NO_FAULTS: Final = Plan()


def parse(text: str) -> Plan:
    """Parse a plan from TOML. Raise InvalidPlanError for unknown tables or fields."""
    try:
        tables = tomllib.loads(text)
    except (tomllib.TOMLDecodeError, RecursionError) as error:
        raise InvalidPlanError(f"the plan is not valid TOML: {error}") from error
    faults: list[Fault] = []
    wrong: list[str] = []
    for name, entries in tables.items():
        kind = KINDS.get(name)
        if kind is None or not isinstance(entries, list):
            wrong.append(f"there is no fault [[{name}]]: use one of {', '.join(KINDS)} in double brackets")
            continue
        for entry in entries:
            try:
                faults.append(from_fields(kind, entry))
            except InvalidPlanError as error:
                wrong.append(f"[[{name}]] {error}")
    if wrong:
        raise InvalidPlanError("; ".join(wrong))
    return Plan(tuple(faults))


def from_fields(kind: type[Fault], entry: object) -> Fault:
    """Build a fault from its fields. Raise InvalidPlanError if one is missing, unknown or of the wrong type."""
    if not isinstance(entry, dict):
        raise InvalidPlanError("has no fields")
    known = {field.name: field for field in fields(kind)}
    if unknown := [str(name) for name in entry if name not in known]:
        raise InvalidPlanError(f"has no field {', '.join(unknown)}: its fields are {', '.join(known)}")
    if missing := [name for name, field in known.items() if field.default is MISSING and name not in entry]:
        raise InvalidPlanError(f"is missing {', '.join(missing)}")
    values = {name: _parse_field(known[name], value) for name, value in entry.items()}
    return kind(**values)  # type: ignore[arg-type] # each value is checked against its field


def _parse_field(field: Field[object], value: object) -> object:
    name = field.name
    if "tuple" in str(field.type):
        if not (isinstance(value, list) and all(type(item) is int for item in value)):
            raise InvalidPlanError(f"{name} must be a list of node indices")
        return tuple(value)
    if isinstance(value, str) and (name in {"at", "until"} or name.endswith("_ms")):
        return _parse_time(name, value)
    if type(value) is not (expected := str if field.type is str else int):
        raise InvalidPlanError(f"{name} must be {'text' if expected is str else 'a whole number'}")
    return value


def _parse_time(name: str, text: str) -> int:
    """Return a duration in milliseconds. It needs a unit, because other commands take a bare number as seconds."""
    sign = -1 if text.startswith("-") else 1
    plain = text.removeprefix("-").strip()
    if short := re.fullmatch(r"(\d+) ?ms|0 ?[smhd]", plain):
        return sign * int(short[1] or 0)
    if re.search("[a-z]$", plain):
        with suppress(ArgumentTypeError):
            return sign * round(1_000 * duration(plain))
    raise InvalidPlanError(
        f'{name} must be a whole number of milliseconds, or a duration such as "90s", "4m" or "1h30m", not "{text}"'
    )


def table_of(fault: Fault) -> str:
    """Return the name of a fault's TOML table."""
    return next(name for name, kind in KINDS.items() if type(fault) is kind)


def format_fault(fault: Fault) -> str:
    """Format a fault on one line, with its table name and fields as in TOML."""
    values = ", ".join(
        f"{name} = {list(value) if isinstance(value, tuple) else value}" for name, value in asdict(fault).items()
    )
    return f"{table_of(fault)}: {values}"


def without_empty_field(line: str) -> str:
    """Return a line from `format_fault` for display, without an empty `torn` field.

    Results store the complete line, because `compare` matches it against the results of earlier releases.
    """
    return line.removesuffix(", torn = ")


def possible_counters(faults: Iterable[Fault]) -> set[str]:
    """Return the names of the fault counters in `World.counts` that these faults may increment."""
    counters: set[str] = set()
    for fault in faults:
        counters.add(EVIDENCE[type(fault)])
        if isinstance(fault, Crash | Restore | Repair | MassRestart | Churn) and fault.down_ms:
            counters |= {EVIDENCE[Crash], EVIDENCE[Restart]}
        elif isinstance(fault, Hours):
            counters.add(EVIDENCE[Restart])
        elif isinstance(fault, Cut) and fault.for_ms:
            counters.add(EVIDENCE[Heal])
    return counters


def late_faults(plan: Plan, duration_ms: int) -> list[Fault]:
    """Return the faults that start after the end of a run, and therefore never happen."""
    return [fault for fault in plan.faults if fault.at > duration_ms]


def describe_late_fault(fault: Fault, duration_ms: int) -> str:
    """Return the message for a fault that starts after the end of a run."""
    return (
        f"{_name(fault)}: the run ends earlier, at {duration_ms} ms: "
        "lower `at` (a number counts milliseconds from the start), or increase the minutes"
    )


def validate_plan(plan: Plan, nodes: int) -> list[str]:
    """Return one message for each reason why a plan is invalid with the given number of nodes."""
    wrong: list[str] = []
    for fault in plan.faults:
        wrong += (f"{_name(fault)}: {reason}" for reason in _validate_fault(fault, nodes))
    return wrong or _find_double_hours(plan, nodes) or _find_contradictions(plan, nodes)


def hours_by_node(plan: Plan, nodes: int) -> dict[int, Hours]:
    """Return the hours of each node that has any."""
    return {node: fault for fault in plan.faults if isinstance(fault, Hours) for node in fault.nodes or range(nodes)}


def _find_double_hours(plan: Plan, nodes: int) -> list[str]:
    named = Counter(node for fault in plan.faults if isinstance(fault, Hours) for node in fault.nodes or range(nodes))
    fix = 'name it once, and join its hours like "Mon-Fri 09:00-18:00, Sat 10:00-14:00"'
    return [f"node {node} has hours twice: {fix}" for node, count in named.items() if count > 1][:1]


def hours_as_crashes(expanded: Plan, nodes: int) -> Plan:
    """Return an expanded plan with its hours as crashes, for a devnet. Overlapping outages of a node become one."""
    hours = hours_by_node(expanded, nodes)
    others = Plan(tuple(fault for fault in expanded.faults if not isinstance(fault, Hours)))
    down = _outages(others)
    faults = [fault for fault in others.faults if not (_is_plain_outage(fault) and _nodes_of(fault)[0] in hours)]
    for node, fault in hours.items():
        for start, end in _merge_periods([*off_times(fault), *down.get(node, ())]):
            faults.append(Crash(node, start, 0 if end == inf else int(end) - start))
    return Plan(tuple(faults))


def _merge_periods(periods: Iterable[tuple[int, float]]) -> list[tuple[int, float]]:
    merged: list[tuple[int, float]] = []
    for start, end in sorted(periods):
        if merged and start <= merged[-1][1]:
            merged[-1] = merged[-1][0], max(end, merged[-1][1])
        else:
            merged.append((start, end))
    return merged


def _is_plain_outage(fault: Fault) -> bool:
    return isinstance(fault, Restart) or (isinstance(fault, Crash) and not fault.torn)


def expand(plan: Plan, seed: int, nodes: int) -> Plan:
    """Return the plan with its random faults replaced by individual crashes. Raise InvalidPlanError if it is invalid.

    Each Churn and MassRestart has its own generator, seeded by its fields, so removing another fault does not change
    what it draws. A departure becomes a crash after which nothing restarts the node.
    """
    if wrong := validate_plan(plan, nodes):
        raise InvalidPlanError("; ".join(wrong))
    departures = _departures(plan)
    faults: list[Fault] = []
    for fault in plan.faults:
        if isinstance(fault, Churn | MassRestart):
            faults += draw_crashes(fault, plan, seed, nodes)
        elif isinstance(fault, Gone):
            faults += (Crash(node, fault.at) for node in fault.nodes if departures[node] == fault.at)
        else:
            faults.append(fault)
    # Only the crash that stands for a departure may happen at that time.
    return Plan(tuple(_avoid(faults, {node: [(at + 1, inf)] for node, at in departures.items()})))


def draw_crashes(fault: Churn | MassRestart, plan: Plan, seed: int, nodes: int) -> list[Fault]:
    """Return the crashes of a random fault. None of them starts a node that the rest of the plan keeps down."""
    if isinstance(fault, Churn):
        crashes = [crash for node in fault.nodes or range(nodes) for crash in _expand_churn(fault, node, seed)]
    else:
        rng = derive(seed, "faults", repr(fault))
        chosen = sorted(rng.sample(range(nodes), max(1, nodes * fault.share // 1000)))
        crashes = [Crash(node, fault.at + rng.randrange(fault.spread_ms + 1), fault.down_ms) for node in chosen]
    return list(_avoid(crashes, _outages(plan)))


def before_departures(faults: Iterable[Fault], plan: Plan) -> tuple[Fault, ...]:
    """Return a scenario's own faults without the crashes of nodes that have left by then in the user's plan."""
    return tuple(_avoid(faults, {node: [(at, inf)] for node, at in _departures(plan).items()}))


def _departures(plan: Plan) -> dict[int, int]:
    """Return the time at which each node that leaves permanently does so."""
    latest_first = sorted((fault for fault in plan.faults if isinstance(fault, Gone)), key=lambda fault: -fault.at)
    return {node: fault.at for fault in latest_first for node in fault.nodes}


def _outages(plan: Plan) -> dict[int, list[tuple[int, float]]]:
    """Return for each node the start and end of the periods in which the faults that name it keep it down."""
    outages: dict[int, list[tuple[int, float]]] = {node: [(at, inf)] for node, at in _departures(plan).items()}
    returns = restarts(plan)
    for fault in plan.faults:
        if isinstance(fault, Join):
            outages.setdefault(fault.node, []).append((0, fault.at))
        elif isinstance(fault, Crash | Restore | Repair):
            later = (at for at in returns.get(fault.node, ()) if at >= fault.at)
            end = _end(fault) if fault.down_ms else min(later, default=inf)
            outages.setdefault(fault.node, []).append((fault.at, end))
    return outages


def _avoid(faults: Iterable[Fault], outages: Mapping[int, Sequence[tuple[int, float]]]) -> Iterator[Fault]:
    """Yield the faults without the crashes that begin during an outage, and without the restarts that fall in one."""
    for fault in faults:
        if not isinstance(fault, Crash):
            yield fault
            continue
        periods = outages.get(fault.node, ())
        if not any(start <= fault.at < end for start, end in periods):
            is_held = any(start <= _end(fault) < end for start, end in periods)
            yield replace(fault, down_ms=0) if is_held else fault


def restarts(plan: Plan) -> dict[int, list[int]]:
    """Return each node's restart times in an expanded plan, in ms from the start. A later crash is permanent."""
    times: dict[int, list[int]] = {}
    for fault in plan.faults:
        if isinstance(fault, Restart) or (isinstance(fault, Crash) and fault.down_ms):
            times.setdefault(fault.node, []).append(_end(fault))
    return times


def apply(world: World, plan: Plan, nodes: int | None = None) -> Plan:
    """Schedule a plan from the current time for the first `nodes` nodes (default: all), and return the expanded plan.

    Raise InvalidPlanError if it is invalid.
    """
    count = len(world.nodes) if nodes is None else nodes
    expanded = expand(plan, world.seed, count)
    start = world.now
    for node, hours in hours_by_node(plan, count).items():
        keep_hours(world, start, node, hours)
    for fault in expanded.faults:
        if not isinstance(fault, Hours):
            _schedule(world, start, fault)
    for node, at in _departures(plan).items():  # a scenario's own code restarts nodes too
        world.at(start + at, partial(fault_injection.depart, world, node))
    return expanded


def keep_hours(world: World, start: int, node: int, hours: Hours) -> None:
    """Switch a node off and on by its hours from now on. `start` is the start of the simulation."""
    remaining = ((start + off, start + on) for off, on in off_times(hours) if start + on > world.now)

    def schedule_next() -> None:
        if not world.nodes[node].gone and (times := next(remaining, None)):
            world.at(times[0], partial(fault_injection.switch_off, world, node))
            world.at(times[1], partial(fault_injection.switch_on, world, node))
            world.at(times[1], schedule_next)

    schedule_next()


def _schedule(world: World, start: int, fault: Fault) -> None:
    at = start + fault.at
    match fault:
        case Crash(node, _, down_ms, torn):
            world.at(at, partial(fault_injection.crash, world, node, torn))
            if down_ms:
                world.at(at + down_ms, partial(fault_injection.restart, world, node))
        case Restart(node):
            world.at(at, partial(fault_injection.restart, world, node))
        case Restore(node, _, down_ms):
            world.at(at, partial(fault_injection.lose_disk, world, node))
            world.at(at + down_ms, partial(fault_injection.restart, world, node))
        case Freeze(node, _, for_ms):
            world.at(at, partial(fault_injection.freeze, world, node, for_ms))
        case FullDisk(node, _, for_ms):
            world.at(at, partial(fault_injection.fill_disk, world, node, full=True))
            if for_ms:
                world.at(at + for_ms, partial(fault_injection.fill_disk, world, node, full=False))
        case MissingDisk(node, _, for_ms):
            world.at(at, partial(world.note, node, fault_injection.DiskMissing(is_missing=True, is_lost=not for_ms)))
            if for_ms:
                world.at(at + for_ms, partial(world.note, node, fault_injection.DiskMissing(is_missing=False)))
        case RottenDisk(node, _, share):
            world.at(at, partial(world.note, node, fault_injection.DiskRots(share)))
        case Slow(nodes, _, latency_ms, for_ms):
            world.at(at, partial(fault_injection.slow, world, nodes, latency_ms))
            if for_ms:
                world.at(at + for_ms, partial(fault_injection.slow, world, nodes, -latency_ms))
        case StepClock(node, _, delta_ms):
            world.at(at, partial(fault_injection.step_clock, world, node, delta_ms))
        case DriftClock(node, _, ppm):
            world.at(at, partial(fault_injection.drift_clock, world, node, ppm))
        case Cut(name, _, sources, targets, for_ms):
            world.at(at, partial(fault_injection.cut, world, name, sources, targets))
            if for_ms:
                world.at(at + for_ms, partial(fault_injection.heal, world, name))
        case Heal(name):
            world.at(at, partial(fault_injection.heal, world, name))
        case _:
            _schedule_club_event(world, at, fault)


def _schedule_club_event(world: World, at: int, fault: Fault) -> None:
    match fault:
        case WrongClock(node, _, delta_ms, for_ms):
            world.at(at, partial(fault_injection.boot_with_clock_error, world, node, delta_ms))
            world.at(at + for_ms, partial(fault_injection.step_clock, world, node, -delta_ms))
        case Repair(node, _, down_ms):
            world.at(at, partial(fault_injection.crash, world, node))
            world.at(at, partial(world.note, node, fault))
            world.at(at + down_ms, partial(fault_injection.restart, world, node))
        case Backup(node) | Join(node) | Admit(node) | Dismiss(node) | Leave(node) | FetchCheckpoint(node):
            world.at(at, partial(world.note, node, fault))
        case _:
            raise AssertionError(
                "Churn, Gone and MassRestart faults cannot be scheduled directly: call expand() on the plan first"
            )


def _expand_churn(fault: Churn, node: int, seed: int) -> list[Crash]:
    rng = derive(seed, "faults", repr(fault), node)
    up = exponential(fault.session_ms)
    down = exponential(fault.down_ms)
    crashes: list[Crash] = []
    at = fault.at + up[rng.getrandbits(QUANTILE_BITS)]
    while at < fault.until:
        down_ms = min(down[rng.getrandbits(QUANTILE_BITS)], fault.until - at)
        crashes.append(Crash(node, at, down_ms))
        at += down_ms + up[rng.getrandbits(QUANTILE_BITS)]
    return crashes


def _end(fault: Fault) -> int:
    match fault:
        case Crash(_, at, down_ms) | Restore(_, at, down_ms) | Repair(_, at, down_ms):
            return at + down_ms
        case Freeze(_, at, for_ms) | FullDisk(_, at, for_ms) | MissingDisk(_, at, for_ms):
            return at + for_ms
        case Slow(_, at, _, for_ms) | Cut(_, at, _, _, for_ms) | WrongClock(_, at, _, for_ms):
            return at + for_ms
        case MassRestart(at, _, down_ms, spread_ms):
            return at + spread_ms + down_ms
        case Churn(until=until) | Hours(until=until):
            return until
        case _:
            return fault.at


def _name(fault: Fault) -> str:
    if isinstance(fault, Hours) and not fault.at:
        return "[[faults.hours]]"
    return f"{type(fault).__name__} at {fault.at} ms"


def _nodes_of(fault: Fault) -> tuple[int, ...]:
    match fault:
        case Gone(nodes) | Slow(nodes):
            return nodes
        case Churn() | Hours():
            return fault.nodes
        case Cut(_, _, sources, targets):
            return (*sources, *targets)
        case MassRestart() | Heal():
            return ()
        case _:
            return (fault.node,)


def _validate_fault(fault: Fault, nodes: int) -> list[str]:
    """Return the errors in a single fault, regardless of the other faults."""
    wrong = [
        f"there is no node {node} among {nodes}, which count from 0"
        for node in _nodes_of(fault)
        if not 0 <= node < nodes
    ]
    if fault.at < 0:
        wrong.append("at must not be negative")
    match fault:
        case Crash(_, _, down_ms, torn):
            if down_ms < 0:
                wrong.append("down_ms must not be negative")
            if torn not in {"", "lost", "half"}:
                wrong.append(f'torn must be "lost", "half" or empty, not "{torn}"')
        case Restore(_, _, down_ms) | Repair(_, _, down_ms) if down_ms <= 0:
            wrong.append("down_ms must be above 0")
        case Freeze(_, _, for_ms) | WrongClock(_, _, _, for_ms) if for_ms <= 0:
            wrong.append("for_ms must be above 0")
        case FullDisk(_, _, for_ms) | MissingDisk(_, _, for_ms) if for_ms < 0:
            wrong.append("for_ms must not be negative")
        case RottenDisk(_, _, share) if not 0 < share <= 1000:
            wrong.append("share must be between 1 and 1000")
        case StepClock(_, _, 0) | WrongClock(_, _, 0):
            wrong.append("delta_ms must not be 0")
        case DriftClock(_, _, ppm) if abs(ppm) > DRIFT_PPM_MAX:
            wrong.append(f"the drift must not exceed {DRIFT_PPM_MAX} ppm")
        case Repair(_, _, _, forgets_ms, keeps_chain) if forgets_ms < 0 or keeps_chain not in {0, 1}:
            wrong.append("forgets_ms must not be negative, and keeps_chain must be 0 or 1")
        case FetchCheckpoint(_, _, pruned, forged) if not {pruned, forged} <= {0, 1}:
            wrong.append("pruned and forged must be 0 or 1")
        case _:
            wrong += _validate_group_fault(fault)
    return wrong


def _validate_group_fault(fault: Fault) -> list[str]:
    """Return the errors in the parameters of a fault that affects several nodes."""
    wrong = []
    match fault:
        case MassRestart(_, share, down_ms, spread_ms):
            if not 0 < share <= 1000 or down_ms <= 0 or spread_ms < 0:
                wrong.append("share must be between 1 and 1000, down_ms above 0 and spread_ms not negative")
        case Gone(()) | Slow(()):
            wrong.append("nodes must not be empty")
        case Slow(_, _, latency_ms, for_ms) if latency_ms <= 0 or for_ms < 0:
            wrong.append("latency_ms must be above 0 and for_ms not negative")
        case Churn(at, until, session_ms, down_ms):
            if until <= at or session_ms <= 0 or down_ms <= 0:
                wrong.append("until must be after at, and session_ms and down_ms above 0")
        case Hours():
            wrong += _validate_hours(fault)
        case Cut(_, _, sources, targets, for_ms):
            if not sources or not targets or for_ms < 0:
                wrong.append("sources and targets must not be empty, and for_ms not negative")
        case _:
            pass
    return wrong


def _validate_hours(fault: Hours) -> list[str]:
    try:
        read_week(fault.hours, fault.time_zone)
    except ValueError as error:
        return [str(error)]
    return [] if fault.until > fault.at else ["the hours end before they start: lower at, or raise until or --minutes"]


def _find_contradictions(plan: Plan, nodes: int) -> list[str]:
    """Return the contradictions between faults, found by following each node and each cut through time."""
    wrong: list[str] = []
    # the time at which each node starts or restarts, or None if it stays down
    down: dict[int, int | None] = {fault.node: fault.at for fault in plan.faults if isinstance(fault, Join)}
    cuts: dict[str, int | None] = {}
    departed = set[int]()
    churned = {node: fault for fault in plan.faults if isinstance(fault, Churn) for node in fault.nodes or range(nodes)}
    for fault in sorted(plan.faults, key=lambda fault: fault.at):
        at = fault.at
        match fault:
            case Gone():
                departed.update(fault.nodes)
            case Crash() | Restart() | Restore() | Repair() | Freeze() | WrongClock() | Join() if (
                fault.node in departed
            ):
                wrong.append(f"{_name(fault)}: node {fault.node} has left permanently by then: use an earlier time")
            case Crash() | Restart() | Restore() | Repair() | Freeze() | WrongClock():
                node = fault.node
                again = down.get(node, -1)
                is_down = again is None or again > at
                if node in churned and churned[node].at <= at < churned[node].until:
                    wrong.append(f"{_name(fault)}: node {node} is under churn at that time, so its state is unknown")
                elif isinstance(fault, Restart):
                    if not _may_be_down(node, at, is_down=is_down, plan=plan):
                        wrong.append(f"{_name(fault)}: node {node} is not down at that time")
                    down.pop(node, None)
                elif is_down:
                    wrong.append(f"{_name(fault)}: node {node} is down at that time")
                elif isinstance(fault, Crash | Restore | Repair):
                    down[node] = at + fault.down_ms if fault.down_ms else None
            case Cut() | Heal():
                wrong += _follow_cut(fault, cuts)
            case _:
                pass
    return wrong


def _follow_cut(fault: Cut | Heal, cuts: dict[str, int | None]) -> list[str]:
    """Update the end time of each cut (None until it is healed), and return the fault's contradictions."""
    until = cuts.pop(fault.name, -1)
    if isinstance(fault, Heal):
        return [] if until is None else [f"{_name(fault)}: there is no cut {fault.name} to heal at that time"]
    cuts[fault.name] = fault.at + fault.for_ms if fault.for_ms else None
    is_active = until is None or until > fault.at
    return [f"{_name(fault)}: a cut named {fault.name} is already active"] if is_active else []


def _may_be_down(node: int, at: int, *, is_down: bool, plan: Plan) -> bool:
    """Return whether a node is down, or may have stopped because its disk was full."""
    return is_down or any(
        isinstance(fault, FullDisk) and fault.node == node and fault.at <= at for fault in plan.faults
    )
