"""The Network page's picture of the peers accounts for every member in a bounded space."""

import pytest

from node.web.pages.network_pictures import NetworkPictures, peer_marks
from tests.node.web.rendering import render

MARKUP = "<i>x"


def peer(number, state):
    error = {"reason": MARKUP, "time": 0, "address": None, "dials": 1} if state == "unreachable" else None
    unknown = dict.fromkeys(("connection", "banned_until", "next_attempt"))
    claimed = {"name": MARKUP, "release": MARKUP, "addresses": [], "always_on": False}
    return {"node": f"{number:064x}", "state": state, "last_error": error, **claimed, **unknown}


@pytest.mark.parametrize(("connected", "untried", "marks"), [(8, 2, 11), (64, 434, 18)])
def test_unreachable_member_is_drawn_among_any_number(connected, untried, marks):
    states = ["connected"] * connected + ["unreachable"] + ["untried"] * untried
    peers = [peer(number, state) for number, state in enumerate(states)]
    drawn = peer_marks(peers)
    assert sum(mark.others or 1 for mark in drawn) == len(peers)
    assert peers[connected] in [mark.peer for mark in drawn]
    page = render("network_pictures.html", pictures=NetworkPictures(peers, drawn, None, []))
    assert (page.count("<g "), MARKUP in page, "&lt;i&gt;x" in page) == (marks, False, True)
