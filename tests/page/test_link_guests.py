"""Guests by link are distinguished from guests by node, by `verify` and by the auditor's page."""

from pathlib import Path

import pytest

from consensus.ids import Millis
from consensus.signing import KeyPair
from node.cli import main
from node.home.data_directory import Home
from pipeline.proofs.link_guests import LINK_CAVEAT, link_guest_incident
from pipeline.proofs.manifest import Participant, Role, consent
from tests.page.verifiers import verify_with_both
from tests.pipeline.sessions import archived, retold, small

pytestmark = pytest.mark.component


def test_signature_of_a_guest_by_link_is_not_reported_as_proof(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    made = small()
    opening = made.opening
    by_node, by_link, absent = (KeyPair.from_seed(bytes([number]) * 32) for number in range(3))
    notice = consent(opening.session, opening.policy, opening.started)
    guests = tuple(
        Participant(role, pair.public, pair.sign("consent", opening.network, notice))
        for role, pair in ((Role.CLIENT, by_node), (Role.CLIENT, by_link), (Role.OBSERVER, by_link))
    )
    marks = tuple(link_guest_incident(pair.public, Millis(1)) for pair in (by_link, absent))
    bundle = archived(retold(made, incidents=marks, participants=guests).parts())
    (verdict,) = verify_with_both([bundle], Home(tmp_path))
    assert (verdict["valid"], verdict["incidents"], verdict["link_guests"]) == (True, [], [by_link.public.hex()])
    (signed,) = (one for one in verdict["proven"] if "signed the recording notice" in one)
    (caveat,) = (one for one in verdict["not_proven"] if LINK_CAVEAT in one)
    assert by_node.public.hex() in signed
    assert by_link.public.hex() in caveat

    (tmp_path / "proof.tar").write_bytes(bundle)
    assert main(["--home", str(tmp_path / "none"), "verify", str(tmp_path / "proof.tar")]) == 0
    lines = capsys.readouterr().out.splitlines()
    assert [line for line in lines if line.startswith(("  guest", "  noted"))] == [
        f"  guest    {by_node.public.hex()}, by node",
        f"  guest    {by_link.public.hex()}, by link",
    ]
