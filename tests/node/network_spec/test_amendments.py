"""Upgrades by the founder and by the voters, with the real commands on the chains of an in-memory club."""

import json
from collections.abc import Callable
from contextlib import nullcontext, suppress
from dataclasses import replace
from functools import cache
from itertools import count, permutations
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from consensus import vrf
from consensus.blocks.checkpoint import ConsensusConfig
from consensus.blocks.inclusion import Rules
from consensus.encoding import MalformedError
from consensus.ids import NodeId
from consensus.records import pack
from node.cli import main
from node.commands.operation import upgrade
from node.exits import DONE, NO, UNAVAILABLE, USAGE, UsageError
from node.home.data_directory import Home
from node.joining import revisions, upgrading
from node.joining.enrolment import FetchedNetwork
from node.network_spec import adoption, network_file
from node.network_spec.adoption import StoredChain
from node.network_spec.consensus_rules import law_of, params_of
from node.network_spec.membership import load
from node.network_spec.network_file import NetworkTerms, VoterSignature, open_terms, seal_terms, write_file
from node.network_spec.stage_revisions import with_payouts
from pipeline.proofs.manifest import Signed
from tests.consensus import clusters, worlds
from tests.consensus.clubs import Club
from tests.consensus.worlds import key
from tests.node.network_spec.networks import DEVNET, PAYOUTS

pytestmark = pytest.mark.component

MOVED = f"{key(1).public.hex()}@/ip4/127.0.0.1/tcp/4002"
NEWCOMER = 9
_prove = cache(vrf.prove)


def cached_rules(spec: ConsensusConfig) -> Rules:
    """Return the real rules with cached cryptography, since every command replays the same blocks."""
    return Rules(spec, clusters.verify, clusters.verify_proof, {}, _prove)


class Friends:
    """A club whose nodes each have a data directory, and follow the network file in it. Node 0 is the author."""

    def __init__(self, patch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], voters: int, rules: int) -> None:
        founders = tuple(NodeId(key(number).public) for number in range(voters))
        genesis = replace(
            DEVNET, author=founders[0], founders=founders, created=clusters.BEGAN, admission_bits=0, rules=rules
        )
        self.first = first = NetworkTerms(genesis, 1, genesis.created, ())
        self._capsys, self._names = capsys, map("file{}".format, count())
        for module in (clusters, worlds):
            patch.setattr(module, "NETWORK", first.network)
        eras = {name: getattr(first, name) for name in ("rules_2_era", "rules_3_era", "rules_4_era")}
        self.club = Club(voters, params_of(genesis), **eras)
        self.club.rules = cached_rules(self.club.spec)
        patch.setattr(adoption, "rules_of", lambda spec: (cached_rules(spec), self.club.builder.genesis))
        for module in (adoption, revisions, upgrading):
            patch.setattr(module, "wall_ms", lambda: self.club.now)
        for module in (revisions, upgrading):
            patch.setattr(module, "stored_chain", lambda home: nullcontext(self.chain(int(home.path.name))))
        patch.setattr(upgrade, "unlock", lambda home, _file: SimpleNamespace(identity=key(int(home.path.name))))
        for number in (*range(voters), NEWCOMER):
            self.run(number, "init", "--insecure-plaintext-keys", "--quota-gb", "1", "--network", self.authored(first))

    def chain(self, number: int) -> StoredChain:
        rows = self.club.up[number].rows if number in self.club.up else self.club.down.get(number, {})
        branches = {name: row for name, row in rows.items() if name[0] == "branches"}
        return StoredChain(branches, lambda table, name: rows.get((table, name)))

    def run(self, number: int, *words: str, expected: int = DONE) -> Any:
        code = main(["--home", str(number), "--json", *words])
        printed = self._capsys.readouterr()
        assert code == expected, printed
        return json.loads(printed.out.splitlines()[-1])

    def upgrade(self, number: int, *words: str) -> str:
        return str(self.run(number, "network", "upgrade", "--yes", "--out", next(self._names), *words)["out"])

    def amend(self, signers: tuple[int, ...], *words: str) -> str:
        file = self.upgrade(signers[0], *words)
        for number in signers[1:]:
            file = self.upgrade(number, "--sign", file)
        return file

    def refusal(self, number: int, *words: str, expected: int = USAGE) -> str:
        before = self.terms(number)
        error = str(self.run(number, "network", *words, expected=expected)["error"])
        assert self.terms(number) == before
        return error

    def authored(self, terms: NetworkTerms) -> str:
        Path(name := next(self._names)).write_text(write_file(seal_terms(terms, key(0)), []))
        return name

    def terms(self, number: int) -> NetworkTerms:
        return load(Home(Path(str(number))).network)[1]

    def forget(self, *numbers: int) -> None:
        """Put the first file back, as if these nodes had not received any other."""
        for number in numbers:
            Path(self.authored(self.first)).replace(Home(Path(str(number))).network)

    def install(self, file: str, *numbers: int) -> None:
        for number in numbers:
            self.run(number, "network", "update", file)
            self.restart(number)

    def restart(self, number: int) -> None:
        club = self.club
        if number in club.up:
            club.stop(number)
        spec = law_of(self.chain(number).followed_terms(self.terms(number)))
        club.rules = cached_rules(spec)
        club.start(number)

    def rules(self, number: int) -> int:
        return self.club.up[number].participant.head().at_final.rules

    def check_one_history(self) -> None:
        """Check that the nodes store the same final block at every height."""
        blocks: dict[Any, bytes] = {}
        for node in self.club.up.values():
            for name, row in node.rows.items():
                assert name[0] != "chain" or blocks.setdefault(name, row) == row
        assert blocks


Make = Callable[..., Friends]


@pytest.fixture
def make(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Make:
    monkeypatch.chdir(tmp_path)

    def start(voters: int = 3, rules: int = 2, epochs: int = 6) -> Friends:
        friends = Friends(monkeypatch, capsys, voters, rules)
        friends.club.epochs(epochs)
        return friends

    return start


@pytest.mark.parametrize("rules", [1, 2])
def test_founder_upgrades_alone_and_a_late_member_catches_up(make: Make, rules: int) -> None:
    friends = make(rules=rules)
    friends.upgrade(0, "--era", "3")
    file = friends.upgrade(0, "--era", "4")
    assert Path(file).read_text().startswith("lucid-network 3\n")
    assert (friends.terms(0).rules_2_era, friends.terms(0).rules_3_era) == (4 if rules == 1 else 0, 4)
    friends.install(file, 0, 1)
    friends.club.epochs(14)
    assert [friends.rules(number) for number in range(3)] == [3, 3, rules]
    friends.install(file, 2, 0)
    assert friends.club.is_finalising(0, 1, 2)
    assert "nothing to upgrade" in friends.refusal(0, "upgrade", expected=NO)


def test_upgrade_in_two_steps_keeps_the_first_date(make: Make) -> None:
    friends = make(rules=1)
    file = friends.upgrade(0, "--rules", "2", "--era", "3")
    assert Path(file).read_text().startswith("lucid-network 2\n")
    friends.install(file, 0, 1, 2)
    friends.club.epochs(12)
    friends.install(friends.amend((1, 2)), 0, 1, 2)
    friends.club.epochs(10)
    assert (friends.terms(0).rules_2_era, friends.rules(0)) == (3, 3)


@pytest.mark.parametrize(("voters", "rules", "signers"), [(3, 2, (1, 2)), (7, 1, (1, 2, 3, 4, 5))])
def test_voters_upgrade_without_the_founder(make: Make, voters: int, rules: int, signers: tuple[int, ...]) -> None:
    friends = make(voters, rules)
    friends.club.stop(0)
    proposal = friends.upgrade(1, "--era", "3", "--bootstrap", MOVED)
    assert "too few voters" in friends.refusal(2, "update", proposal)
    assert "not a voter" in friends.refusal(NEWCOMER, "upgrade", "--sign", proposal, expected=NO)
    copies = [friends.upgrade(number, "--sign", proposal) for number in signers[:-1]]
    assert friends.terms(1) == friends.first
    file = friends.upgrade(signers[-1], "--sign", *copies)
    friends.install(file, *range(1, voters))
    friends.club.epochs(7)
    assert friends.rules(1) == 3
    shown = friends.run(NEWCOMER, "network", "update", file)
    assert (shown["rules_3_era"], shown["bootstrap"][0]["node"]) == (3, key(1).public.hex())
    assert "only they can change" in friends.refusal(0, "revise", file, "--bootstrap", MOVED, "--out", "no")


def test_voters_of_a_new_network_change_only_the_bootstrap_nodes(make: Make) -> None:
    friends = make(rules=3, epochs=1)
    assert "nothing to upgrade" in friends.refusal(1, "upgrade", expected=NO)
    assert "cannot prove yet" in friends.refusal(1, "upgrade", "--bootstrap", MOVED, expected=UNAVAILABLE)
    friends.club.epochs(5)
    assert "not a loopback" in friends.refusal(1, "upgrade", "--bootstrap", MOVED.replace("ip4", "dns"))
    friends.install(friends.amend((1, 2), "--bootstrap", MOVED), 0)
    assert (len(friends.terms(0).bootstrap_nodes), friends.terms(0).adoptions) == (1, ())


@pytest.mark.parametrize(("rules", "signers"), [(3, (0,)), (3, (1, 2)), (1, (0,))])
def test_network_adopts_rules_4_only_when_they_are_named(make: Make, rules: int, signers: tuple[int, ...]) -> None:
    friends = make(rules=rules)
    if rules == 3:
        assert "with --rules 4" in friends.refusal(0, "upgrade", expected=NO)
        assert Path(friends.upgrade(0, "--copies", "4")).read_text().startswith("lucid-network 4\n")
    file = friends.amend(signers, "--rules", "4", "--era", "3")
    assert Path(file).read_text().startswith("lucid-network 5\n")
    friends.install(file, 0, 1, 2)
    friends.club.epochs(10)
    assert [friends.rules(number) for number in range(3)] == [4, 4, 4]
    assert friends.run(NEWCOMER, "network", "update", file)["rules_4_era"] == 3
    assert "--rules" not in friends.refusal(0, "upgrade", expected=NO)
    assert "announced rules 4" in friends.refusal(0, "upgrade", "--rules", "3", expected=NO)
    friends.install(friends.amend((1, 2), "--copies", "6"), 0)
    assert (friends.terms(0).rules_4_era, friends.terms(0).storage_terms.copies) == (3, 6)


def test_rules_4_get_their_own_notice_and_leave_the_date_of_rules_3(make: Make) -> None:
    friends = make(rules=2)
    friends.upgrade(0, "--era", "3")
    friends.upgrade(0, "--rules", "4")
    assert friends.terms(0).adoptions == ((3, 3), (4, 4))
    friends.upgrade(0, "--era", "6")
    assert friends.terms(0).adoptions == ((3, 3), (4, 6))


def test_former_quorum_is_refused_and_outranked(make: Make) -> None:
    friends = make(4)
    club = friends.club
    proposal = friends.upgrade(1, "--era", "40")
    former = friends.upgrade(3, "--sign", friends.upgrade(2, "--sign", proposal))
    for leaving in (3, 2):
        for number in range(leaving):
            club.endorse(number, leaving, admit=False)
        club.stop(leaving)
        club.epochs(10)
    assert club.voters() == {0, 1}
    assert "not a quorum of the current voters" in friends.refusal(0, "update", former)
    assert "other voters" in friends.refusal(0, "upgrade", "--sign", proposal, expected=NO)

    paying = friends.authored(with_payouts(load(Path(former))[1], PAYOUTS, club.now))
    friends.run(0, "network", "update", paying, expected=NO)
    assert (friends.terms(0).sequence, friends.terms(0).amendment) == (2, None)

    current = friends.amend((1, 0), "--era", "50")
    friends.run(3, "network", "update", current)  # its chain is old, so it relies on the proof
    assert "not newer" in friends.refusal(3, "update", former)


def test_proof_of_a_second_history_does_not_make_its_voters_current(make: Make) -> None:
    friends = make()
    real = friends.club
    friends.club = Club(3, real.params, rules_2_era=0)  # the founders' identity keys are never erased
    friends.club.stop(0)
    friends.club.epochs(30)
    forged = friends.amend((1, 2))
    proposal = friends.upgrade(1, "--era", "40")
    friends.club = real
    for number in (0, 1):
        real.endorse(number, 2, admit=False)
    real.epochs(10)
    assert "not a quorum of the current voters" in friends.refusal(0, "update", forged)
    assert "in the future" in friends.refusal(0, "upgrade", "--sign", proposal)


def test_altered_files_are_invalid_even_without_a_chain(make: Make) -> None:
    signed, terms = load(Path(make(epochs=8).amend((1, 2))))
    amendment, one = terms.amendment, terms.signatures[0]
    assert amendment is not None
    message = network_file.AMENDMENT_DOMAIN, terms.network, network_file.amendment_id(terms)
    stranger = VoterSignature(NodeId(key(NEWCOMER).public), key(NEWCOMER).sign(*message))
    wrong_proof = amendment.proof.replace(key(0).public, bytes(32))
    for altered, problem in (
        (replace(with_payouts(terms, PAYOUTS, terms.issued), sequence=1), "network's author"),
        (replace(terms, sequence=2), "network's author"),
        (replace(terms, amendment=replace(amendment, adoption_3_era=99)), "signature of voter"),
        (replace(terms, amendment=replace(amendment, adoption_3_era=0)), "keep rules 3"),
        (replace(terms, amendment=replace(amendment, epoch=99)), "another epoch"),
        (replace(terms, amendment=replace(amendment, proof=wrong_proof)), "proof of the voters is invalid"),
        (replace(terms, signatures=(one, one)), "listed twice"),
        (replace(terms, signatures=tuple(sorted((one, stranger), key=lambda each: each.voter))), "not a voter"),
        (replace(terms, signatures=()), "come together"),
    ):
        with pytest.raises(MalformedError, match=problem):
            open_terms(Signed(pack(altered), signed.signature))


def test_every_order_of_installation_has_the_same_result_and_keeps_the_payouts(make: Make) -> None:
    friends = make()
    files = [friends.amend((1, 2), "--era", "10")]
    friends.forget(2)
    files.append(friends.amend((2, 1), "--era", "11"))
    assert "different proposals" in friends.refusal(0, "upgrade", "--sign", *files)
    files.append(friends.upgrade(0, "--era", "12"))
    files.append(friends.authored(with_payouts(friends.terms(0), PAYOUTS, friends.club.now)))
    results = set()
    for order in permutations(FetchedNetwork(*load(Path(file))) for file in files):
        friends.forget(NEWCOMER)
        for file in order:
            with suppress(UsageError):  # it is not newer
                revisions.install_revision(Home(Path(str(NEWCOMER))), file, "file")
        results |= {friends.terms(NEWCOMER), open_terms(network_file.combine([file.signed for file in order])[0])}
    (result,) = results
    assert result.rules_3_era in {10, 11}
    assert network_file.payouts_of(result) == PAYOUTS


def test_voters_with_three_different_files_halt_and_recover_with_a_fourth(make: Make) -> None:
    friends = make()
    friends.install(friends.upgrade(0, "--era", "3"), 0)
    friends.install(friends.amend((1, 2), "--era", "4"), 2)
    friends.club.epochs(9)
    assert max(map(friends.club.final, range(3))) < 4 * 3
    friends.check_one_history()
    friends.install(friends.amend((1, 2)), 0, 1, 2)
    friends.club.epochs(10)
    assert [friends.rules(number) for number in range(3)] == [3, 3, 3]
    friends.check_one_history()


def test_date_that_the_chain_has_followed_beats_a_later_amendment(make: Make) -> None:
    friends = make()
    rival = friends.amend((1, 2), "--era", "4")
    friends.restart(2)
    friends.install(friends.upgrade(0, "--era", "3"), 0, 1)
    friends.club.epochs(10)
    assert "network upgrade --era 3" in friends.refusal(1, "update", rival)
    friends.install(friends.amend((1, 0), "--era", "3"), 0, 1, 2)
    assert friends.club.is_finalising(0, 1, 2)
    friends.check_one_history()


def test_missed_date_keeps_the_chain_and_is_set_again(make: Make) -> None:
    friends = make()
    proposal = friends.upgrade(1, "--era", "3")
    missed = friends.upgrade(2, "--sign", proposal)  # its daemon does not load the file
    friends.club.epochs(8)
    final = friends.club.final(2)
    friends.restart(2)
    assert (friends.rules(2), friends.club.final(2)) == (2, final)
    assert "have continued" in friends.refusal(0, "update", missed)
    assert "has passed" in friends.refusal(0, "upgrade", "--sign", proposal)
    friends.install(friends.amend((2, 1)), 0, 1, 2)
    friends.club.epochs(10)
    assert friends.rules(0) == 3


def test_founder_adopts_storage_terms_and_never_shortens_a_running_lease(make: Make) -> None:
    friends = make(rules=3, epochs=1)
    friends.upgrade(0, "--copies", "3", "--lease", "none")
    assert friends.terms(0) == friends.first
    file = friends.upgrade(0, "--copies", "5", "--lease", "2y")
    assert Path(file).read_text().startswith("lucid-network 4\n")
    adopted = friends.run(1, "network", "update", file)
    assert (adopted["copies"], adopted["network"]) == (5, friends.first.network.hex())
    assert adopted["first_lapse"] > friends.club.now + 730 * 86_400_000

    terms = friends.terms(1)
    for storage, problem in ((None, "omits"), (replace(terms.storage_terms, lease_epochs=9), "too early")):
        assert problem in friends.refusal(1, "update", friends.authored(replace(terms, sequence=9, storage=storage)))
    assert "predates" in friends.refusal(0, "revise", friends.authored(friends.first), "--out", "no")
    assert with_payouts(terms, PAYOUTS, terms.issued).storage_terms == terms.storage_terms

    friends.upgrade(0, "--lease", "none")
    shorter = friends.run(1, "network", "update", friends.upgrade(0, "--lease", "1d"))
    assert (shorter["copies"], shorter["lease_ms"], shorter["first_lapse"]) == (5, 86_400_000, adopted["first_lapse"])


def test_voters_adopt_storage_terms_unless_the_proposal_is_stale(make: Make) -> None:
    friends = make(rules=3)
    stale = friends.upgrade(1, "--lease", "1d")
    friends.club.epochs(7)
    assert "out of date" in friends.refusal(2, "upgrade", "--sign", stale)
    file = friends.amend((1, 2), "--copies", "5", "--lease", "2y")
    adopted = friends.terms(2).storage_terms
    assert (adopted.copies, Path(file).read_text()[:15]) == (5, "lucid-network 4")
    friends.run(2, "network", "update", friends.upgrade(0, "--copies", "4"))
    friends.run(NEWCOMER, "network", "update", friends.amend((2, 1), "--bootstrap", MOVED))
    assert friends.terms(2).storage_terms == friends.terms(NEWCOMER).storage_terms == adopted
