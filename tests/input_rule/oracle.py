"""Judges a scenario by what guests did and read, and by what programs received. It uses nothing of the product.

No two actions are alike, so each effect names its action.
"""

import re
from collections import Counter
from dataclasses import dataclass, field
from itertools import pairwise
from math import dist
from typing import NamedTuple

LIMIT_S, UPLOAD_LIMIT_S = 20, 120
DOUBLE_CLICK_S = 0.4
PAUSE_S, PAUSE_SHARE, PAUSE_TOLERANCE_S = 4, 0.9, 0.4
_BLOCKING = {"pause", "confirmation", "gap", "owner"}
FORBIDDEN = {
    "key": {*_BLOCKING, "keyboard", "switching", "pressed"},
    "paste": {*_BLOCKING, "keyboard", "switching", "pressed"},
    "click": {*_BLOCKING, "mouse", "pressed"},
    "release": {*_BLOCKING, "mouse"},
    "scroll": {*_BLOCKING, "mouse", "pressed"},
}
"""The conditions under which an effect must not occur."""


class Action(NamedTuple):
    kind: str
    value: object
    at: float


class Effect(NamedTuple):
    kind: str
    value: object
    at: float
    conditions: set[str]


@dataclass
class Run:
    """What a guest did until pressing Continue, and the report that the banner showed then."""

    actions: list[Action] = field(default_factory=list)
    report: str = ""


def violations(guests, effects, owner_switches):
    """Yield each violation as `kind: details`. `guests` has the runs of each guest."""
    known = {action[:2] for runs in guests for run in runs for action in run.actions}
    for effect in effects:
        if effect[:2] not in known:
            yield f"invented {effect.kind}: {effect}"
        if effect.conditions & FORBIDDEN[effect.kind]:
            yield f"forbidden: {effect}"
        if effect.kind == "release" and "pressed" not in effect.conditions:
            yield f"cancelled unnoticed: {effect}"
    for runs in guests:
        actions = {action[:2]: action for run in runs for action in run.actions}
        own = [effect for effect in effects if effect[:2] in actions]
        applied = {effect[:2] for effect in own}
        if [effect[:2] for effect in own] != [name for name in actions if name in applied]:
            yield "order: input was repeated or overtaken"
        for run in runs:
            yield from _check_prefix(run, applied)
            yield from _check_pauses(run, {effect[:2]: effect.at for effect in own})
        others = [effect.at for effect in effects if effect.kind == "click" and effect[:2] not in actions]
        yield from _check_times([(actions[effect[:2]], effect) for effect in own], owner_switches + others)


def _check_prefix(run, applied):
    for earlier, later in pairwise(run.actions):
        if earlier[:2] not in applied and later[:2] in applied:
            yield f"{later.kind} after lost {earlier.kind}: {later} arrived without {earlier}"
    missing = [action for action in run.actions if action[:2] not in applied]
    amounts = Counter(action.kind for action in missing if action.kind != "release")
    reported = Counter(
        {kind: int(number) for number, kind in re.findall(r"(\d+) (key|click|scroll|paste)", run.report)}
    )
    if amounts != reported or (missing and not run.report):
        yield f"report: {amounts} are missing from {missing[:1]} on, but the guest read {run.report!r}"
    if not re.sub("[“”]", "", run.report).isascii():  # the viewer's own text quotes its buttons
        yield f"disclosure: {run.report!r}"


def _check_pauses(run, applied_at):
    for first, second in pairwise(action for action in run.actions if action[:2] in applied_at):
        made_s, applied_s = second.at - first.at, applied_at[second[:2]] - applied_at[first[:2]]
        if applied_s < PAUSE_SHARE * min(made_s, PAUSE_S) - PAUSE_TOLERANCE_S:
            yield f"pause: {second} came after {applied_s:.2f} s instead of {made_s:.2f} s"


def _check_times(pairs, switches):
    uploaded_at = 0
    for action, effect in pairs:
        if action.kind == "paste" and isinstance(action.value, int):
            uploaded_at = effect.at
        if effect.at - action.at > (UPLOAD_LIMIT_S if action.at <= uploaded_at else LIMIT_S):
            yield f"late: {action} arrived at {effect.at}"
        if action.kind != "release" and any(action.at < at < effect.at for at in switches):
            yield f"other window: {action} arrived at {effect.at}"
    for (first, first_effect), (second, second_effect) in pairwise(pair for pair in pairs if pair[0].kind == "click"):
        made_s, applied_s = second.at - first.at, second_effect.at - first_effect.at
        if dist(first.value, second.value) < 5 and (made_s <= DOUBLE_CLICK_S) != (applied_s <= DOUBLE_CLICK_S):
            yield f"double click: {second} came after {applied_s:.2f} s instead of {made_s:.2f} s"
