"""Which secondary windows are covered together with the window that a policy names."""

from dataclasses import replace

import pytest

from pipeline.sources.ownership import Hidden, WindowFacts, WindowRole, covered_windows

BANK, NEWS, EDITOR, LEADER, POPUP, SUBMENU = range(1, 7)
BROWSER, OTHER, HELPER = (frozenset({("connection", number)}) for number in range(3))
DESKTOP = {
    BANK: WindowFacts(WindowRole.MAIN, frozenset({"bank-app"}), ("My Bank",), BROWSER, in_use=True),
    NEWS: WindowFacts(WindowRole.MAIN, frozenset({"browser"}), ("News",), BROWSER, in_use=True),
    EDITOR: WindowFacts(WindowRole.MAIN, frozenset({"editor"}), ("notes",), OTHER, in_use=True),
    LEADER: WindowFacts(WindowRole.MAIN, frozenset({"toolkit"}), (), OTHER),
}
POLICIES = [Hidden(windows=("*my bank*",)), Hidden(windows=("bank-app",)), Hidden(applications=("browser", "editor"))]
NAMED = frozenset({"browser"})


@pytest.mark.parametrize("policy", POLICIES)
@pytest.mark.parametrize(
    ("window", "is_covered"),
    [
        (WindowFacts(WindowRole.MENU, NAMED, program=BROWSER, owner=BANK), True),
        (WindowFacts(WindowRole.MENU, NAMED, program=BROWSER, owner=NEWS), False),
        (WindowFacts(WindowRole.MENU, program=BROWSER), True),
        (WindowFacts(WindowRole.MENU, program=OTHER, opened_over=BANK), False),
        (WindowFacts(WindowRole.FLOATING, NAMED, program=BROWSER, owner=NEWS), True),
        (WindowFacts(WindowRole.DIALOG, NAMED, program=HELPER, owner=BANK), True),
        (WindowFacts(WindowRole.DIALOG, NAMED, program=BROWSER, owner=LEADER), True),
        (WindowFacts(WindowRole.DIALOG, NAMED, program=BROWSER, owner=POPUP), True),
        (WindowFacts(WindowRole.MENU, NAMED, program=HELPER, opened_over=BANK), True),
        (WindowFacts(WindowRole.MENU, NAMED, program=HELPER, opened_over=NEWS), False),
        (WindowFacts(WindowRole.MAIN, NAMED, program=BROWSER), False),
    ],
)
def test_a_window_and_its_submenu_are_covered_if_they_may_belong_to_a_covered_one(
    policy: Hidden, window: WindowFacts, is_covered: bool
) -> None:
    submenu = WindowFacts(WindowRole.MENU, NAMED, program=window.program, owner=POPUP, in_use=True)
    windows = {SUBMENU: submenu, POPUP: replace(window, in_use=True), **DESKTOP}
    expected = {BANK, POPUP, SUBMENU} if is_covered else {BANK}
    assert covered_windows(policy, windows) == expected


def test_a_popup_of_an_unknown_program_is_covered_only_under_a_list_of_applications() -> None:
    windows = {**DESKTOP, POPUP: WindowFacts(WindowRole.MENU, program=HELPER, owner=NEWS, in_use=True)}
    assert [POPUP in covered_windows(policy, windows) for policy in POLICIES] == [False, False, True]
