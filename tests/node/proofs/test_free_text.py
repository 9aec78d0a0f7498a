"""What a session's unencrypted records hold besides fixed wording."""

from dataclasses import replace

import pytest

from consensus.ids import Millis
from consensus.records import pack
from node.home.data_directory import Home
from node.proofs.free_text import FreeText, free_text_in, list_free_text
from node.sessions.device_notes import device_note
from node.sharing.policies.policy import UNRESTRICTED
from pipeline.proofs import wording
from pipeline.proofs.bundle import verify
from pipeline.proofs.link_guests import link_guest_incident
from pipeline.proofs.manifest import GapNote, Incident, sign
from pipeline.proofs.policy import policy_digest, policy_incidents, sign_policy
from pipeline.sealing import recovery
from pipeline.sealing.journal import Journal
from pipeline.sealing.participants import save_notes
from pipeline.stream import Stream
from tests.pipeline.sessions import STARTED, Disk, keys, small, terms

pytestmark = pytest.mark.component

AT = Millis(STARTED)
CLOSED = "the window “Salaries” was closed"


def test_new_recording_has_none_until_a_reason_is_given_for_its_deletion(recorded, typed, home) -> None:
    assert list_free_text(Home(home), recorded[:8]) == ()
    assert typed("delete", recorded, "--yes", "--reason", "Ann asked")[0] == 0
    assert list_free_text(Home(home), recorded) == (FreeText("deletion", "Ann asked"),)


def test_each_text_of_an_earlier_recording_is_listed_once() -> None:
    made = small()
    policy = replace(UNRESTRICTED, covered=("*Divorce*",), applications=("mutt",), files=("*.a",), no_files=("*.b",))
    network, identity = made.opening.network, made.terms.identity
    codec = "H.264 by libx264 in fragmented MP4, 15 fps; AAC of the Ann's headset"
    opening = replace(made.opening, policy=policy_digest(policy, network), codec=codec, recorder="lucid-node 0.5.0")
    breach, device = "Chat came to the front", device_note("Ann's phone", "a password")
    manifest = replace(
        made.manifest,
        reason=breach,
        gaps=tuple(GapNote(Stream.VIDEO, 0, AT, AT, reason) for reason in (CLOSED, CLOSED, wording.PAUSED)),
        incidents=(
            *policy_incidents(sign_policy(policy, identity, network), AT),
            link_guest_incident(opening.identity, AT),
            *(Incident(AT, False, what) for what in (wording.CLOCK_BACK(2500), device, breach)),
        ),
    )
    assert [(entry.place, entry.text) for entry in free_text_in(opening, manifest)] == [
        ("opening", codec),
        ("ending", breach),
        ("gap", CLOSED),
        ("note", device),
        *(("policy", pattern) for pattern in ("*Divorce*", "mutt", "*.a", "*.b")),
    ]


async def test_recovery_signs_no_private_text_that_an_earlier_recorder_left(tmp_path) -> None:
    params, disk = terms(streams=(Stream.VIDEO,)), Disk(tmp_path)
    await disk.opened(sign(params.opening, params.identity, params.opening.network))
    journal = Journal.create(tmp_path, keys(params), Stream.VIDEO, 0)
    for reason in (CLOSED, f"{wording.PAUSED}; {CLOSED}"):
        journal.append_gap(GapNote(Stream.VIDEO, 0, AT, AT, reason))
    journal.close()
    notes = [device_note("tablet", "a password"), "this desktop offered only the application “Salaries”"]
    save_notes(tmp_path, [Incident(AT, False, what) for what in notes])
    interrupted = disk.ledger.interrupted(params.opening)
    manifest = await recovery.close(interrupted, params.secret, params.identity, disk.storage, lambda: AT)
    assert verify(disk.ledger.evidence(disk.chunks)).valid
    assert b"Salaries" not in pack(manifest)
    assert [gap.reason for gap in manifest.gaps] == [wording.NOT_PUBLISHED, wording.PAUSED]
    assert [incident.what for incident in manifest.incidents] == [notes[0], wording.NOT_PUBLISHED]
