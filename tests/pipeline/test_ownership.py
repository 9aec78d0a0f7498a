"""Which secondary windows are covered together with the window that a policy names."""

from dataclasses import replace

import pytest

from pipeline.sources.x11.covered_windows import (
    INDICATOR_CLASS,
    RedactionRules,
    WindowProperties,
    WindowRole,
    covered_windows,
)

BANK, NEWS, EDITOR, LEADER, POPUP, SUBMENU = range(1, 7)
BROWSER, OTHER, HELPER = (frozenset({("connection", number)}) for number in range(3))
DESKTOP = {
    BANK: WindowProperties(WindowRole.MAIN, frozenset({"bank-app"}), ("My Bank",), BROWSER, in_use=True),
    NEWS: WindowProperties(WindowRole.MAIN, frozenset({"browser"}), ("News",), BROWSER, in_use=True),
    EDITOR: WindowProperties(WindowRole.MAIN, frozenset({"editor"}), ("notes",), OTHER, in_use=True),
    LEADER: WindowProperties(WindowRole.MAIN, frozenset({"toolkit"}), (), OTHER),
}
POLICIES = [
    RedactionRules(windows=("*my bank*",)),
    RedactionRules(windows=("bank-app",)),
    RedactionRules(applications=("browser", "editor")),
]
NAMED = frozenset({"browser"})


@pytest.mark.parametrize("policy", POLICIES)
@pytest.mark.parametrize(
    ("window", "is_covered"),
    [
        (WindowProperties(WindowRole.MENU, NAMED, program=BROWSER, owner=BANK), True),
        (WindowProperties(WindowRole.MENU, NAMED, program=BROWSER, owner=NEWS), False),
        (WindowProperties(WindowRole.MENU, program=BROWSER), True),
        (WindowProperties(WindowRole.MENU, program=OTHER, opened_over=BANK), False),
        (WindowProperties(WindowRole.FLOATING, NAMED, program=BROWSER, owner=NEWS), True),
        (WindowProperties(WindowRole.DIALOG, NAMED, program=HELPER, owner=BANK), True),
        (WindowProperties(WindowRole.DIALOG, NAMED, program=BROWSER, owner=LEADER), True),
        (WindowProperties(WindowRole.DIALOG, NAMED, program=BROWSER, owner=POPUP), True),
        (WindowProperties(WindowRole.MENU, NAMED, program=HELPER, opened_over=BANK), True),
        (WindowProperties(WindowRole.MENU, NAMED, program=HELPER, opened_over=NEWS), False),
        (WindowProperties(WindowRole.MENU, NAMED | {INDICATOR_CLASS}, program=HELPER, opened_over=BANK), False),
        (WindowProperties(WindowRole.MAIN, NAMED, program=BROWSER), False),
    ],
)
def test_popup_and_submenu_are_covered_if_owner_may_be_covered(
    policy: RedactionRules, window: WindowProperties, is_covered: bool
) -> None:
    submenu = WindowProperties(WindowRole.MENU, NAMED, program=window.program, owner=POPUP, in_use=True)
    windows = {SUBMENU: submenu, POPUP: replace(window, in_use=True), **DESKTOP}
    expected = {BANK, POPUP, SUBMENU} if is_covered else {BANK}
    assert covered_windows(policy, windows) == expected


def test_unknown_popup_is_covered_only_with_application_allowlist() -> None:
    windows = {**DESKTOP, POPUP: WindowProperties(WindowRole.MENU, program=HELPER, owner=NEWS, in_use=True)}
    assert [POPUP in covered_windows(policy, windows) for policy in POLICIES] == [False, False, True]
