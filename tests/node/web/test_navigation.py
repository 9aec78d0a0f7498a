"""The navigation offers only the pages that a visitor may open and that make sense on the node."""

import re

import pytest

from node.web.accounts import ROLES, Visitor
from tests.node.web.rendering import render

ALWAYS = {"/", "/sessions", "/remote", "/policies", "/backups", "/keys", "/settings/account", "/history", "/updates"}
OPERATOR = {"/access", "/log", "/settings"} | {
    f"/settings/{name}" for name in ("archive", "alerts", "connection", "accounts", "tokens", "network", "advanced")
}


def links(role: str, path: str, *, has_network: bool) -> list[str]:
    visitor = Visitor("ann", ROLES[role], "csrf")
    page = render("quit.html", is_done=True, visitor=visitor, path=path, has_network=has_network)
    return re.findall(r'<li><a href="([^"]+)"', page)


@pytest.mark.parametrize(
    ("role", "has_network", "more"),
    [
        ("observer", False, set()),
        ("observer", True, {"/network", "/governance"}),
        ("reviewer", False, {"/log"}),
        ("operator", False, OPERATOR),
        ("operator", True, OPERATOR | {"/network", "/earnings", "/payouts", "/governance", "/settings/owners"}),
    ],
)
def test_each_usable_page_is_two_clicks_away(role: str, has_network: bool, more: set[str]) -> None:
    first_row = links(role, "/", has_network=has_network)
    assert len(first_row) == (5 if has_network else 4)
    assert {link for path in first_row for link in links(role, path, has_network=has_network)} == ALWAYS | more
