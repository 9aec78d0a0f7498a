"""Guests are warned before a time limit closes a desktop's programs."""

from dataclasses import replace
from math import inf
from unittest.mock import Mock

import pytest
import trio

from node.sharing.connections.guest_rights import Grants
from node.sharing.host.closing import warn_before_closing
from node.sharing.policies.policy import UNRESTRICTED

BOTH = [(300, "5 minutes"), (540, "60 seconds")]


@pytest.mark.parametrize(
    ("limits", "visit_s", "is_application", "warnings"),
    [
        ({0: 600}, 0, False, BOTH),
        ({0: inf}, 600, True, BOTH),
        ({0: inf}, 600, False, []),
        ({0: 200}, 0, False, [(5, "5 minutes"), (140, "60 seconds")]),
        ({0: 320, 102: 600}, 0, False, [(20, "5 minutes"), *BOTH]),
    ],
)
async def test_each_warning_comes_once_for_each_limit(autojump_clock, limits, visit_s, is_application, warnings):
    def now():
        return round(1000 * trio.current_time())

    def closes_at():
        return 1000 * limits[max(since for since in limits if since <= trio.current_time())]

    said = []
    grants = Grants(Mock(get=lambda _node: Mock(came=0)), replace(UNRESTRICTED, visit_s=visit_s), now, Mock(), {})
    desktop = Mock(now=now, grants=grants, guests=[Mock(watches=False)])
    desktop.say = lambda text, **_: said.append((trio.current_time(), text.split("within ")[1].split(",")[0]))
    with trio.move_on_after(599):
        await warn_before_closing(desktop, closes_at, is_application=is_application)
    assert said == warnings
