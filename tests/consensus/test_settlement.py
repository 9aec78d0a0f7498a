"""Rules 4 on checkpoints: the credits of a club whose members keep different hours."""

from dataclasses import replace

import pytest

from consensus.blocks.checkpoint import Duty, EpochChanges, IncludedReport
from consensus.blocks.epoch_transition import next_checkpoint
from consensus.blocks.membership import VOTER_MB_MIN, coming_voters, qualified_voters
from consensus.blocks.settlement import usual_work_at, vote_share
from consensus.members.report import pack_statements, witnesses
from consensus.members.roster import Decision
from consensus.members.statements import statement_rule
from consensus.members.tally import Credit, Work
from consensus.params import ACTIVE_EPOCHS, MAINNET, RULES_3, RULES_4, settled_epochs
from tests.consensus.worlds import NETWORK, ChainBuilder, named

ALWAYS = range(24)
DAY = range(9, 17)
NIGHT = (21, 22, 23, 0, 1, 2, 3, 4)
INCLUDER, POOL = named(0), named(1)


class Hours:
    """A chain of checkpoints. Each member is (MB stored, the hours at which it is on), and votes and leads while on."""

    def __init__(self, *members, rules_4_era=0, params=MAINNET):
        builder = ChainBuilder(len(members), params, rules_2_era=0, rules_3_era=0, rules_4_era=rules_4_era)
        self.spec, self.nodes = builder.spec, builder.nodes
        self.members = dict(zip(self.nodes, members, strict=True))
        self.recent = [builder.genesis.checkpoint]
        self.lies = lambda witness, node, work: work
        self.misses = {}
        self.abstaining = set()
        self.never_leading = set()

    def run(self, epochs, *, weekends=False):
        for _ in range(epochs):
            at = self.recent[-1]
            is_weekend = weekends and at.epoch // 24 % 7 > 4
            on = [
                node
                for node, (_, hours) in self.members.items()
                if at.epoch % 24 in hours and (hours is ALWAYS or not is_weekend)
            ]
            happened = EpochChanges(
                at.justified,
                at.final,
                reports={(at.epoch, node): report for node in on if (report := self.report(at, node, on))},
                votes={(at.epoch, node): at.final for node in on if node not in self.abstaining},
                led=dict.fromkeys([POOL, *(node for node in on if node not in self.never_leading)], 3),
                misses=self.misses,
            )
            made = next_checkpoint(self.spec, self.recent, self.recent[0], happened, named(at.epoch), named(at.epoch))
            self.recent = [*self.recent[-7:], made]
        return self

    def report(self, at, node, on):
        drawn = witnesses(NETWORK, at.seed, at.epoch, node, at.registry.entities, at.registry.order)
        truth = Work(self.members[node][0], 0, 1_000)
        stated = {index: work for index, one in enumerate(drawn) if one in on and (work := self.lies(one, node, truth))}
        work = statement_rule(at.rules, at.tally, node, 24)([*stated.values()], len(drawn))
        return work and IncludedReport(work, INCLUDER, pack_statements(stated) if at.rules >= RULES_4 else b"")

    def earned(self, epochs):
        """Return each member's credit in the last settled epochs, as the number of full hours that it is worth."""
        settled = self.recent[-1].tally.epochs[-epochs:]
        return [
            sum((epoch.get(node) or Credit(0, 0)).work for epoch in settled) / mb
            for node, (mb, _) in self.members.items()
        ]


def servers_and_laptops(**options):
    return Hours((500_000, ALWAYS), (5_000, ALWAYS), *[(50_000, DAY)] * 3, **options)


def test_servers_and_voting_laptops_earn_their_hours_only_under_rules_4():
    assert servers_and_laptops().run(72).earned(24) == [24, 24, 8, 8, 8]
    assert servers_and_laptops(rules_4_era=None).run(72).earned(24) == [0] * 5


@pytest.mark.parametrize(("laptops", "expected"), [(7, (9, 24)), (8, (0, 0))])
def test_two_hours_with_the_laptops_establish_the_servers_work_only_in_a_club(laptops, expected):
    club = Hours(*[(1_000, ALWAYS)] * 2, *[(1_000, (9, 10))] * laptops).run(48)
    usual = usual_work_at(MAINNET, club.recent[-1], club.nodes)
    assert (len(usual), club.earned(24)[0]) == expected


def test_weekends_cost_nobody_an_hour():
    assert servers_and_laptops().run(2 * 168, weekends=True).earned(168) == [168, 168, 40, 40, 40]


def test_two_time_zones_without_a_server():
    assert Hours(*[(1_000, DAY)] * 3, *[(9_000, NIGHT)] * 3).run(72).earned(24) == [8] * 6


def test_laptop_that_only_the_server_ever_sees():
    club = Hours((90_000, ALWAYS), *[(1_000, DAY)] * 4, (2_000, NIGHT))
    assert club.run(72).earned(24) == [24, 8, 8, 8, 8, 8]


def test_lone_server_is_credited_for_the_turns_that_it_takes():
    club = Hours((1_000, ALWAYS), *[(1_000, DAY)] * 4)
    assert club.run(72).earned(24)[0] == 24
    club.misses = {club.nodes[0]: 1}
    assert club.run(48).earned(24)[0] == 8 + 16 * 0.75


def test_lone_server_stops_earning_at_night_once_its_disk_is_seen_empty():
    club = Hours((1_000, ALWAYS), *[(1_000, DAY)] * 4).run(72)
    club.lies = lambda witness, node, work: work._replace(storage=0) if node == club.nodes[0] else work
    assert club.run(48).earned(24) == [0, 8, 8, 8, 8]


@pytest.mark.parametrize("denial", [None, Work(0, 0, 0), Work(1, 0, 1_000)])
def test_only_other_member_awake_cannot_cancel_a_servers_nights(denial):
    club = servers_and_laptops()
    club.lies = lambda witness, node, work: denial if witness == club.nodes[1] else work
    assert club.run(72).earned(24) == [24, 24, 8, 8, 8]


def test_two_allies_gain_nothing_from_being_alone_at_night():
    club = servers_and_laptops()
    allies = club.nodes[:2]
    club.lies = lambda witness, node, work: Work(4_000_000, 0, 1_000) if {witness, node} == {*allies} else work
    assert club.run(72).earned(24) == [24, 24, 8, 8, 8]


def test_ally_cannot_attest_hours_that_the_other_witnesses_on_duty_did_not_see():
    club = Hours(*[(1_000, ALWAYS)] * 5).run(48)
    club.lies = lambda witness, node, work: work if node != club.nodes[0] or witness == club.nodes[1] else None
    assert club.run(48).earned(24) == [0, 24, 24, 24, 24]


def test_voter_that_is_online_must_still_vote():
    club = servers_and_laptops()
    club.abstaining = {club.nodes[2]}
    assert club.run(72).earned(24) == [24, 24, 0, 8, 8]


def test_vote_is_due_from_half_an_epoch_of_uptime():
    club = Hours(*[(1_000, ALWAYS)] * 3)
    for uptime, share in ((499, 1_000), (500, 0)):
        club.lies = lambda witness, node, work, uptime=uptime: work._replace(uptime=uptime)
        at = replace(club.run(30).recent[-1], duties={club.nodes[0]: Duty(0, (1 << 24) - 1)})
        assert (vote_share(at, club.nodes[0]), vote_share(at, club.nodes[1])) == (share, 1_000)


@pytest.mark.parametrize(("rules_4_era", "kept"), [(0, DAY[1:]), (None, ALWAYS)])
def test_misses_count_only_in_hours_in_which_a_node_is_on(rules_4_era, kept):
    club = servers_and_laptops(rules_4_era=rules_4_era)
    server, laptop = club.nodes[0], club.nodes[2]
    genesis = club.recent[0]
    club.recent = [replace(genesis, registry=genesis.registry._replace(pools={POOL: None}))]
    club.misses = dict.fromkeys((server, laptop, POOL), 1)
    misses = club.run(72).recent[-1].misses
    second_day = [[epoch - 24 for epoch in misses[one] if 24 <= epoch < 48] for one in (server, laptop, POOL)]
    assert second_day == [[*ALWAYS], [*kept], [*ALWAYS]]


def test_server_that_never_leads_earns_its_nights_only_through_a_witness():
    club = servers_and_laptops()
    club.never_leading = {club.nodes[0]}
    assert club.run(72).earned(24)[0] == 24
    club.lies = lambda witness, node, work: None if witness == club.nodes[1] else work
    assert club.run(48).earned(24)[0] == 8


def test_nobody_earns_from_a_few_witnesses_before_anyone_has_usual_work():
    assert Hours(*[(1_000, ALWAYS)] * 2, *[(1_000, ())] * 3).run(12).earned(24) == [0] * 5


@pytest.mark.parametrize(("rules_4_era", "epochs", "share"), [(None, 22, 0), (0, 22, 0), (0, 60, 0), (0, 9, 1_000)])
def test_abstention_counts_from_the_first_settled_epoch_online(rules_4_era, epochs, share):
    club = servers_and_laptops(rules_4_era=rules_4_era)
    club.abstaining = {club.nodes[2]}
    assert vote_share(club.run(epochs).recent[-1], club.nodes[2]) == share


def test_no_vote_is_due_in_the_epoch_in_which_a_laptop_is_switched_on():
    club = servers_and_laptops()
    at, laptop = club.run(48).recent[-1], club.nodes[2]
    morning, later = (1 << (at.epoch - 1 - 24 - hour) for hour in DAY[:2])
    shares = [vote_share(replace(at, duties={laptop: Duty(0, due)}), laptop) for due in (morning, later)]
    assert shares == [1_000, 0]


def test_votes_are_due_in_each_of_the_last_settled_epochs_and_in_no_earlier_one():
    club = Hours(*[(1_000, ALWAYS)] * 3)
    at, node = club.run(60).recent[-1], club.nodes[0]
    oldest = at.epoch - 1 - at.tally.epochs[-ACTIVE_EPOCHS].epoch
    shares = [vote_share(replace(at, duties={node: Duty(0, 1 << age)}), node) for age in (oldest, oldest + 1)]
    assert shares == [0, 1_000]


def test_includer_of_tiny_reports_gets_no_entry():
    assert Hours(*[(63, ALWAYS)] * 3).run(30).recent[-1].tally.epochs[-1].get(INCLUDER) is None


def test_earlier_rules_hold_a_laptops_nights_against_it():
    club = servers_and_laptops(rules_4_era=None)
    assert vote_share(club.run(48).recent[-1], club.nodes[2]) == 333


def test_includer_earns_its_share_of_reports_but_not_of_unreported_nights():
    tally = Hours((6_400, ALWAYS), *[(64, DAY)] * 4).run(72).recent[-1].tally
    assert sum((epoch.get(INCLUDER) or Credit(0, 0)).work for epoch in tally.epochs[-24:]) == 8 * (100 + 4)


def test_each_epoch_is_settled_by_its_own_rules_and_usual_work_carries_over():
    club = Hours(*[(1_000, ALWAYS)] * 3, *[(1_000, DAY)] * 1, rules_4_era=1, params=replace(MAINNET, era_hours=48))
    before = club.run(47).recent[-1]
    assert usual_work_at(club.spec.params, before, club.nodes) == dict.fromkeys(club.nodes[:3], 1_000)
    after = club.run(settled_epochs(MAINNET) + 24).recent[-1]
    assert (before.rules, after.rules) == (RULES_3, RULES_4)
    assert (club.earned(24), club.earned(48)) == ([24, 24, 24, 8], [48, 48, 48, 8])
    assert usual_work_at(club.spec.params, after, club.nodes) == dict.fromkeys(club.nodes, 1_000)


def test_idle_majority_does_not_lower_the_work_that_a_vote_requires():
    stored = [VOTER_MB_MIN, VOTER_MB_MIN - 1, 0, 0, 0, 0]
    club = Hours(*[(mb, ALWAYS) for mb in stored], params=replace(MAINNET, voter_hours=0))
    at = club.run(48).recent[-1]
    assert {*qualified_voters(club.spec.params, at, at.epoch, RULES_3)} == {*club.nodes}
    assert qualified_voters(club.spec.params, at, at.epoch, RULES_4) == [club.nodes[0]]
    assert {*qualified_voters(club.spec.params, at, at.epoch, RULES_4, club.nodes[5:])} == {*club.nodes[::5]}


def test_coming_voter_is_announced_three_weeks_before_it_can_be_nominated():
    club = Hours(*[(1_000, ALWAYS)] * 5, (1_000, DAY))
    *voters, dismissed, idle, _laptop = club.nodes
    at = club.run(MAINNET.voter_hours // 4).recent[-1]
    decisions = {dismissed: Decision(admitted=False, epoch=0)}
    three = tuple(voter for voter in at.voters if voter.node in voters)
    at = replace(at, voters=three, successors=three, roster=replace(at.roster, decisions=decisions, rules=RULES_3))
    assert coming_voters(MAINNET, at) == {idle: 5 * MAINNET.era_hours}
    assert coming_voters(MAINNET, replace(at, epoch=at.epoch - 1)) == {}
    assert coming_voters(MAINNET, replace(at, roster=replace(at.roster, rules=RULES_4))) == {}
