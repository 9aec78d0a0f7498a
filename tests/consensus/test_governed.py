"""Governed parameters: when an executed value takes effect, what it changes, and that no value stops a chain."""

from dataclasses import replace
from itertools import product

import pytest

from consensus.blocks.actions import Wake
from consensus.blocks.block import BlockBody
from consensus.blocks.inclusion import InvalidBlockError
from consensus.blocks.payload import payout_of
from consensus.blocks.state import State, leaders
from consensus.encoding import MalformedError
from consensus.history.snapshot import credits_row, read, rows_of
from consensus.ids import MB, Address, Millis, SessionId
from consensus.machine.signatory import Signatory
from consensus.members.registry import genesis_registry
from consensus.members.roster import Decision
from consensus.params import DEVNET, MAINNET, PPM, RANK_MS_MIN, SERVER_RANK, Params, validate_params
from consensus.replicas.session_events import ParameterSet, encode_payload, split
from consensus.rewards.governed import (
    BASE_MB,
    COOLDOWN,
    DENSITY_MIN,
    SLOT_TIMEOUT,
    STABILISER,
    WINDOW,
    GovernedValues,
    PendingValue,
    governed_reward,
    parameter_ranges,
    params_in_force,
)
from consensus.rewards.reward import ChainReceipt, ClosedSession, SlotWork
from tests.consensus.clusters import LASTING, Cluster
from tests.consensus.worlds import ChainBuilder, key, named, sign_registration

EPOCH = DEVNET.hour_slots
ERA = DEVNET.era_hours * EPOCH


def execute(builder: ChainBuilder, state: State, slot: int, **values: int) -> State:
    """Return the state after a block in which proposals set these values."""
    payload = encode_payload([ParameterSet(*item) for item in values.items()], b"block")
    return builder.after(state, slot, BlockBody(payload=payload))


@pytest.mark.parametrize(("slot", "era"), [(EPOCH - 1, 1), (EPOCH, 2), (ERA - 1, 2)])
def test_value_takes_effect_with_the_first_era_after_two_whole_epochs(slot: int, era: int) -> None:
    builder = ChainBuilder(3, rules_2_era=0)
    state = execute(builder, builder.genesis, slot, cooldownSlots=24)
    assert builder.at(state, era * ERA - 1).checkpoint.governed == GovernedValues({}, {COOLDOWN: PendingValue(24, era)})
    assert builder.at(state, era * ERA).checkpoint.governed == GovernedValues({COOLDOWN: 24})


def test_later_proposal_replaces_a_pending_value_and_unsuitable_ones_are_ignored() -> None:
    builder = ChainBuilder(3, rules_2_era=0)
    state = execute(builder, builder.genesis, 1, cooldownSlots=24, baseMbPerSession=9)
    state = execute(builder, state, EPOCH, cooldownSlots=32)
    state = execute(builder, state, EPOCH + 1, cooldownSlots=65, slotTimeoutMs=500, dMinPpm=PPM, payoutEpochHours=168)
    assert builder.at(state, ERA).checkpoint.governed == GovernedValues({BASE_MB: 9}, {COOLDOWN: PendingValue(32, 2)})
    assert builder.at(state, 2 * ERA).checkpoint.governed == GovernedValues({BASE_MB: 9, COOLDOWN: 32})


def test_parameter_event_is_invalid_until_the_network_has_adopted_rules_2() -> None:
    builder = ChainBuilder(3, rules_2_era=1)
    with pytest.raises(InvalidBlockError, match="requires rules 2"):
        execute(builder, builder.genesis, ERA - 1, cooldownSlots=24)
    assert execute(builder, builder.genesis, ERA, cooldownSlots=24).happened.parameters == {COOLDOWN: 24}
    with pytest.raises(MalformedError):
        split(encode_payload([ParameterSet(COOLDOWN, -1)], b""))


@pytest.mark.parametrize("params", [MAINNET, DEVNET, replace(MAINNET, vote_ms=79_000, window_hours=24)])
def test_every_combination_of_extreme_values_is_valid(params: Params) -> None:
    ranges = parameter_ranges(params)
    assert all(low <= initial <= high for initial, low, high in ranges.values())
    for values in product(*(allowed[1:] for allowed in ranges.values())):
        governed = GovernedValues(dict(zip(ranges, values, strict=True)))
        changed = params_in_force(params, governed)
        assert validate_params(changed) == []
        assert changed.window_hours <= params.window_hours
        assert changed.rank_ms >= RANK_MS_MIN or params is DEVNET
        for work in (SlotWork(0, 0, 0), SlotWork(2, 1, 10**6), SlotWork(99, 10**12, 0)):
            assert 1 <= governed_reward(governed, work, 0, to_server=False) <= 50


@pytest.mark.parametrize(
    ("values", "amount"),
    [
        ({}, 1 + 49 * (20 - 8) // 32),
        ({BASE_MB: 3}, 1 + 49 * (34 - 8) // 32),
        ({DENSITY_MIN: 400_000}, 1 + 49 * (20 - 16) // 24),
        ({STABILISER: 500_000}, 1 + 18 // 2),
        ({STABILISER: 0}, 1),
    ],
)
def test_reward_follows_the_values_in_force(values: dict[str, int], amount: int) -> None:
    """Ten sessions with 100 MB in all, among 40 credited nodes."""
    assert governed_reward(GovernedValues(values), SlotWork(10, 100 * MB, 40), 0, to_server=False) == amount


def test_stabiliser_scales_the_payout_of_a_block() -> None:
    builder = ChainBuilder(1, rules_2_era=0)
    (node,) = builder.nodes
    registry = genesis_registry([node], {node: Address(b"\1" * 20)})
    first = replace(builder.genesis, recent=(replace(builder.genesis.checkpoint, registry=registry),))
    state = execute(builder, first, 1, stabiliserPpm=500_000)
    receipts = tuple(ChainReceipt(named(1), MB, named(holder), placed=True) for holder in range(3))
    sessions = [ClosedSession(SessionId(named(number)), b"owner", receipts, 1) for number in range(10)]
    paid = [payout_of(builder.at(state, slot), slot, node, None, sessions) for slot in (ERA - 1, ERA)]
    assert [payout and payout.amount for payout in paid] == [50, 25]


def test_longer_cooldown_keeps_a_proposer_out_of_the_election() -> None:
    builder = ChainBuilder(200, rules_2_era=0)  # with equal weights, up to 25 slots of cooldown apply
    slot = 21
    state = replace(builder.genesis, slot=slot - 1)
    (first, *_) = leaders(builder.spec, state, slot)
    state = replace(state, publishers=((1, first),))
    assert leaders(builder.spec, state, slot)[0] == first
    longer = replace(state, recent=(replace(state.checkpoint, governed=GovernedValues({COOLDOWN: 24})),))
    assert first not in leaders(builder.spec, longer, slot)


def test_slot_timeout_moves_the_turns_of_the_proposers() -> None:
    cluster = Cluster(1, DEVNET, rules_2_era=0)
    state = execute(cluster.builder, cluster.builder.genesis, 1, slotTimeoutMs=499)
    signatory: Signatory = cluster.up[0].participant.signatory
    for slot, timeout in ((ERA - 1, 300), (ERA, 499)):
        duties = signatory.schedule_duties(cluster.builder.at(state, slot), slot, (), Millis(0))
        assert Wake(("propose", slot, SERVER_RANK), Millis(6 * timeout)) in duties
    assert parameter_ranges(DEVNET)[SLOT_TIMEOUT].high == 499


def test_snapshots_restore_every_epoch_while_the_window_shrinks_and_grows() -> None:
    builder = ChainBuilder(1, replace(DEVNET, window_hours=96), rules_2_era=0)
    state = execute(builder, builder.genesis, 99 * EPOCH, leaderWindowDays=3)
    lengths = []
    for epoch in range(100, 112):
        state = builder.at(state, epoch * EPOCH)
        rows = rows_of(state)
        stored = {name: credits_row(credit) for name, credit in rows.epochs.items()}
        restored, _ = read(builder.spec, rows.snapshot, stored.get)
        assert restored.recent == state.recent
        lengths.append(len(state.checkpoint.tally.epochs))
        if epoch == 105:
            state = execute(builder, state, epoch * EPOCH, leaderWindowDays=4)
    assert lengths == [96, 96, 72, 72, 72, 72, 72, 72, 73, 74, 75, 76]
    assert state.checkpoint.governed.current == {WINDOW: 4}


@pytest.mark.parametrize("rules_2_era", [0, None])
def test_admitted_node_may_vote_on_proposals_as_soon_as_it_names_an_account(rules_2_era: int | None) -> None:
    builder = ChainBuilder(2, LASTING, rules_2_era=rules_2_era, guests=1)
    accounts = [Address(bytes([number]) * 20) for number in (1, 2, 3)]
    asked = [
        sign_registration(replace(builder.registration(builder.genesis, number).registration, address=to), key(number))
        for number, to in enumerate(accounts)
    ]
    state = builder.after(builder.genesis, 1, BlockBody(registrations=tuple(sorted(asked, key=_node_of))))
    state = builder.at(state, EPOCH)
    assert state.checkpoint.electorate.voters == ({} if rules_2_era is None else dict.fromkeys(accounts[:2], True))
    if (roster := state.checkpoint.roster) is not None:
        decisions = {builder.nodes[1]: Decision(admitted=False, epoch=1), builder.nodes[2]: Decision(True, 1)}
        changed = replace(state.checkpoint, roster=replace(roster, decisions={**roster.decisions, **decisions}))
        state = builder.at(replace(state, recent=(*state.recent[:-1], changed)), 2 * EPOCH)
        assert state.checkpoint.electorate.voters == dict.fromkeys(accounts, True)
        later = builder.at(state, LASTING.era_hours * EPOCH).checkpoint
        assert later.electorate.voters == dict(zip(accounts, (True, False, True), strict=True))


def _node_of(signed) -> bytes:
    return signed.registration.node
