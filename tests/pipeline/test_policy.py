"""A session's policy: the copy in the manifest must match the hash in the opening, or verification reports it."""

import random
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import pytest

from consensus.encoding import MalformedError
from consensus.ids import Millis
from consensus.signing import KeyPair
from pipeline.proofs.bundle import verify, verify_bundle
from pipeline.proofs.manifest import Closer, Incident, Opening, sign
from pipeline.proofs.policy import (
    POLICY_FILE,
    Policy,
    extract_policy,
    is_policy_part,
    policy_digest,
    policy_incidents,
    sign_policy,
    verify_policy,
)
from pipeline.sealing import recovery
from tests.pipeline.sessions import STARTED, Disk, archived, retold, small, terms

POLICY = Policy(("mouse",), (), (), tuple(f"*.{n:0100}" for n in range(30)), 0, (), (), "UTC", 60, (), (), False, ())
NOTE = Incident(Millis(STARTED), False, "the wall clock was set back by 2.0 s")
MADE = small()
OF = MADE.terms
OPENING = replace(OF.opening, policy=policy_digest(POLICY, OF.opening.network))


def incidents(policy: Policy = POLICY, key: KeyPair = OF.identity) -> tuple[Incident, ...]:
    return (*policy_incidents(sign_policy(policy, key, OPENING.network), Millis(STARTED)), NOTE)


def test_verdict_contains_policy_named_by_opening() -> None:
    made = retold(MADE, opening=OPENING, incidents=incidents())
    verdict = verify_bundle(memoryview(archived(made.records())))
    assert (verdict.faults, verdict.policy) == ((), POLICY)
    assert [one for one in made.manifest.incidents if not is_policy_part(one)] == [NOTE]
    assert len(made.manifest.incidents) > 5
    assert verify(MADE.evidence()).policy is None


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        (lambda: (NOTE,), "it is missing from the manifest"),
        (lambda: incidents()[1:], "a part of it is missing"),
        (lambda: incidents()[::-1], "a part of it is missing"),
        (lambda: (replace(NOTE, what="policy 1/1 §"), NOTE), "it is not valid base64"),
        (lambda: (replace(NOTE, what="policy 1/1 AAAA"), NOTE), "policy was changed or is damaged"),
        (lambda: incidents(replace(POLICY, visit_s=0)), "it does not match the policy hash in the opening"),
        (lambda: incidents(key=KeyPair.from_seed(bytes(32))), "the session's signer did not sign it"),
    ],
)
def test_missing_or_different_policy_is_a_fault(change: Callable[[], tuple[Incident, ...]], reason: str) -> None:
    (fault,) = verify(retold(MADE, opening=OPENING, incidents=change()).evidence()).faults
    assert fault.part == "policy"
    assert reason in fault.reason


def test_policy_missing_after_crash_is_listed_as_not_proven() -> None:
    verdict = verify(retold(MADE, opening=OPENING, complete=False, closer=Closer.IDENTITY).evidence())
    assert (verdict.faults, verdict.policy) == ((), None)
    assert any("its policy" in sentence for sentence in verdict.not_proven)


@pytest.mark.parametrize(("left", "expected"), [(POLICY, POLICY), (replace(POLICY, rights=()), None), (None, None)])
async def test_recovery_includes_policy_stored_with_journals(
    left: Policy | None, expected: Policy | None, tmp_path: Path
) -> None:
    of = terms()
    opening: Opening = replace(of.opening, policy=OPENING.policy)
    disk = Disk(tmp_path)
    await disk.opened(sign(opening, of.identity, opening.network))
    if left is not None:
        (tmp_path / POLICY_FILE).write_bytes(sign_policy(left, of.identity, opening.network))
    interrupted = disk.ledger.interrupted(opening)
    manifest = await recovery.close(interrupted, of.secret, of.identity, disk.storage, lambda: Millis(STARTED + 9))
    assert (extract_policy(manifest.incidents) is None) is (expected is None)
    verdict = verify(disk.ledger.evidence(disk.chunks))
    assert (verdict.faults, verdict.policy) == ((), expected)
    assert not list(tmp_path.iterdir())


def test_damaged_policy_raises_only_malformed_error() -> None:
    rng, signed = random.Random(5), sign_policy(POLICY, OF.identity, OPENING.network)
    for _ in range(500):
        changed = bytearray(signed)
        changed[rng.randrange(len(changed))] ^= 1 << rng.randrange(8)
        text = [
            replace(one, what=one.what[: rng.randrange(12, 60)]) for one in policy_incidents(bytes(changed), NOTE.at)
        ]
        with pytest.raises(MalformedError):
            verify_policy(bytes(changed), OPENING.policy, OPENING.identity, OPENING.network)
        with suppress(MalformedError):
            extract_policy(text)
