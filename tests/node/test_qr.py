"""A QR code in a terminal shows exactly the code's modules, and is omitted if the terminal is too narrow."""

import re

import segno

from node.commands.qr import QUIET, render_qr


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
