"""A QR code in a terminal shows exactly the code's modules, and is omitted if the terminal is too narrow."""

import re
import sys

import pytest
import segno

from node.commands.desktop.guest_text import print_invitation
from node.commands.qr import QUIET, render_qr
from node.text.console import Console


def test_rendering_matches_code_module_by_module() -> None:
    text = "LUCID-NETWORK:1:" + "ABCDEFGH234567" * 20
    picture = render_qr(text, 80)
    assert picture is not None
    halves = {" ": (0, 0), "▄": (0, 1), "▀": (1, 0), "█": (1, 1)}
    rows: list[list[int]] = []
    for line in picture.splitlines():
        shown = [halves[letter] for letter in re.sub(r"\x1b\[[0-9;]*m", "", line)]
        rows += [[up for up, _ in shown], [down for _, down in shown]]
    code = segno.make_qr(text, error="l", boost_error=False)
    assert code.mode == "alphanumeric"
    side = int(code.symbol_size(border=QUIET)[0])
    assert [row[:side] for row in rows[:side]] == [list(map(int, row)) for row in code.matrix_iter(border=QUIET)]
    assert not any(map(any, rows[side:]))


def test_text_too_large_for_terminal_or_qr_code_is_not_rendered() -> None:
    assert render_qr("A" * 100, 20) is None
    assert render_qr("A" * 5000, 1000) is None


@pytest.mark.parametrize(("lines", "is_drawn"), [(24, False), (40, True)])
def test_a_links_code_is_drawn_only_if_it_stays_in_the_window(lines, is_drawn, monkeypatch, capsys):
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setenv("LINES", str(lines))
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    console = Console(as_json=False, out=sys.stdout, err=sys.stderr)
    print_invitation(console, "http://" + "a" * 116, is_link=True, watches=False, lasts_ms=3_600_000)
    printed = capsys.readouterr().out
    assert ("█" in printed, "shares link" in printed) == (is_drawn, not is_drawn)
    assert printed.count("\n") < lines
    assert "within 60 minutes" in printed
