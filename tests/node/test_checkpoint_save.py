"""`checkpoint save` after a pause in finality, on the rows of running participants."""

import pytest

from consensus.history.checkpoint_sync import sections
from node.exits import UnavailableError
from node.joining import checkpoint
from tests.consensus.clubs import Club
from tests.consensus.clusters import LASTING, verify
from tests.node.club_terms import TERMS

pytestmark = pytest.mark.component


def test_save_after_a_stall_names_the_time_from_which_it_works(monkeypatch: pytest.MonkeyPatch) -> None:
    club = Club(2, LASTING, rules_2_era=0)
    monkeypatch.setattr(checkpoint, "law_of", lambda _terms: club.spec)
    monkeypatch.setattr(checkpoint, "verify_as_is", verify)
    monkeypatch.setattr(checkpoint, "_start_time", lambda _terms, epoch: f"<{epoch}>")
    club.epochs(3)
    club.stop(1)
    club.epochs(10)
    club.start(1)
    club.epochs(6)
    with pytest.raises(UnavailableError, match=r"pause in finality.*try again after") as refusal:
        checkpoint._verify_own(TERMS, sections(club.up[0].stored) or [])
    promised = int(str(refusal.value).partition("<")[2].partition(">")[0])
    club.epochs(promised - club.checkpoint().epoch)
    offered = checkpoint._verify_own(TERMS, sections(club.up[0].stored) or [])
    assert offered.point.hour == promised - checkpoint.PROOF_EPOCHS
