"""Pages for data that a small network never has: proposals in every state, payouts, gaps, guests, a deletion and a
restore test.
"""

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from consensus.ids import Millis
from consensus.rewards.revenue import USDT
from node.home.data_directory import Home
from node.sessions.keys.key_restore_test import Drill
from node.wallet.new_home import create_home
from node.web.accounts import ROLES
from node.web.pages.overview import Diagnoses, overview
from node.web.session_pages.descriptions import DescribedGuest, Description, SessionTitle
from pipeline.proofs.manifest import GapNote, Incident, Participant, Role
from pipeline.proofs.wording import AWAITING_GUEST
from pipeline.stream import Stream
from tests.node.web.rendering import render
from tests.pipeline.sessions import small

AT = Millis(1_798_031_258_000)
SESSION = {"session": "ab" * 32, "state": "deleted", "chunks": 1, "copies": 2, "copies_wanted": 3, "recorder": None}
SESSION |= {"former_networks": None}


def proposal(state: str, change: dict[str, Any]) -> dict[str, Any]:
    told = {"proposal": state, "proposer": "ab" * 20, "description": "<b>why", "change": change, "state": state}
    votes = {"for": 3, "against": 1, "abstain": 0, "eligible": 9, "carries": True, "may_vote": True, "voted": False}
    return told | votes | {"problem": None, "until_block": 7, "until": AT if state == "active" else None}


@pytest.mark.parametrize("state", ["active", "locked", "ready", "executed", "defeated", "expired"])
def test_vote_buttons_appear_only_for_active_proposals(state: str) -> None:
    row = {"name": "cooldownSlots", "value": 16, "usual": 16, "low": 8, "high": 64, "in_force": 16, "fixed": None}
    row |= {"pending": 24, "pending_era": 7, "pending_from": AT}
    values = {"eligible": 9, "may_vote": True, "parameters": [row], "values": {"cooldownSlots": 16}, "signers": ["ab"]}
    values |= {"removed": lambda _signers: ""}
    changes = [{"parameter": "cooldownSlots", "value": 20}, {"signers": ["aa", "bb", "cc"]}]
    page = render("governance.html", proposals=[proposal(state, change) for change in changes], who=str, **values)
    assert page.count('value="against"') == (2 if state == "active" else 0)
    assert ("changes to 20" if state == "executed" else "changes from 16 to 20") in page
    assert page.count('action="/governance/execute"') == (2 if state == "ready" else 0)
    assert ("passing so far" in page, "ab" * 20 in page) == (state == "active", True)
    assert "from era 7, " in page
    assert "&lt;b&gt;why" in page


def test_earnings_page_shows_the_status_of_each_payout() -> None:
    due = {"month": 3, "ends": AT, "due": 12 * USDT, "paid": None, "txid": None, "time": None, "rolls_on": False}
    due |= {"minimum": 10 * USDT}
    paid = due | {"paid": 11 * USDT, "txid": "ab" * 32, "time": AT}
    sums = dict.fromkeys(("income", "tax", "management", "vault", "shared", "due", "rolled_due"), 1_234_567_890)
    payroll = {"month": 3, "begins": AT, "ends": AT, "paid": 5, "hash": "ff" * 32, **sums}
    page = render(
        "earnings.html",
        months=[],
        begins=5,
        ledger="sandbox",
        ledgers=[],
        payouts=[due, due | {"rolls_on": True}, paid],
        payroll=payroll,
        unknown="",
    )
    for said in (
        "has no value",
        "no payment on TRON yet",
        "less than 10.00 USDT",
        "paid on 23 Dec 2026",
        "11.00",
        "1,234.56 USDT",
    ):
        assert said in page


def test_session_page_shows_gaps_guests_incidents_and_deletion() -> None:
    made = small()
    manifest = replace(
        made.manifest,
        complete=False,
        gaps=(GapNote(Stream.VIDEO, 0, AT, Millis(AT + 60_000), "the <i>screen</i> was off"),),
        incidents=(Incident(AT, damaging=False, what="a clock was set"),),
        participants=(Participant(Role.OBSERVER, bytes(32), bytes(64)),),
    )
    chunk = {"name": "video/0", "first": AT, "last": AT + 5, "size": 5, "here": False, "copies": 2}
    held = {"reason": "case 7", "at": AT}
    values = dict[str, Any](
        row=SESSION,
        opening=made.opening,
        manifest=manifest,
        chunks=[chunk],
        chunk_count=300,
        named=SessionTitle(SESSION["session"], Description(guests=(DescribedGuest("00" * 32),)), "", "Shared"),
        observers=["00" * 32],
        unplayable=None,
        stored_bytes=5,
        annotations={"label": "", "notes": [{"text": "n", "at": AT}], "holds": [held]},
        chain=None,
        deletion={"at": AT, "reason": "asked for", "cause": "owner"},
        policy=["Guests can be allowed: nothing."],
        incidents=manifest.incidents,
        link_guests=["00" * 32],
        received=None,
        archives={},
    )
    page = render("session.html", **values)
    for said in (
        "Video, <time",
        "60 seconds: ",
        "&lt;i&gt;screen",
        "a clock was set",
        "by link · view only",
        "prove nothing against that guest",
        "asked for",
        "case 7",
    ):
        assert said in page
    assert "chunks=true" not in page
    assert "Size" not in page
    protection = {"level": "backed_up", "backups": [{"place": "/usb", "made": AT}], "copies": 0}
    row = SESSION | {"state": "sealed", "protection": protection}
    alone = render("session.html", **values | {"row": row, "deletion": None, "has_network": False})
    assert all(text in alone for text in ("first 1 of 300", ">backed up<", "Backed up at /usb ("))
    assert not any(word in alone.lower() for word in ("replica", "chain"))
    moved = values | {"row": row | {"former_networks": ["club"]}, "has_network": False}
    assert "anchors on club" in render("session.html", **moved)
    wait = replace(manifest, complete=True, gaps=(GapNote(Stream.VIDEO, 0, AT, Millis(AT + 1), AWAITING_GUEST),))
    unvisited = {"manifest": wait, "named": SessionTitle("", Description(is_unvisited=True), "", ""), "deletion": None}
    page = render("session.html", **values | unvisited | {"row": row})
    assert ["No guest was admitted" in page, AWAITING_GUEST in page, "Ended early" in page] == [True, False, False]
    many = replace(manifest, gaps=manifest.gaps * 300, incidents=manifest.incidents * 250)
    long = render("session.html", **values | {"manifest": many, "incidents": many.incidents})
    assert (long.count("&lt;i&gt;screen"), long.count("a clock was set")) == (300, 250)
    assert [render("session.html", role, **values).count("<form") for role in ROLES] == [1, 1, 1, 2]
    assert ["/export" in render("session.html", role, **values) for role in ROLES] == [False, True, True, True]


def test_keys_page_shows_restore_test_faults() -> None:
    drill = Drill(AT, "keys.backup", 1, 3, 1, ("it holds another node's identity",))
    values = {
        "fingerprint": "",
        "account": None,
        "findings": [],
        "services": [],
        "faults_max": 100,
        "is_remembered": False,
        "devices": [],
        "stakes": [],
    }
    page = render("keys.html", node="ab" * 32, drill=drill, **values)
    assert "it holds another node&#39;s identity" in page
    assert "Only the first" not in page
    many = replace(drill, faults=drill.faults * 100)
    assert "Only the first 100 errors" in render("keys.html", node="", drill=many, **values)


def test_home_page_claims_only_what_is_true(tmp_path: Path) -> None:
    home = Home(tmp_path / "home")
    create_home(home, None)
    known = overview(home, Diagnoses(home), is_reloaded=False) | {"findings": [], "titles": {}}
    assert "Live now" not in render("overview.html", **known)
    assert "The recording is paused" in render("overview.html", **known | {"recorders": ["paused"]})
