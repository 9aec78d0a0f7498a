"""The indicator's layout holds for any text that a guest chooses."""

from contextlib import closing

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from node.sharing.indicator import DesktopView, GuestView, Question
from node.sharing.indicator.owner_desktop import OwnerDesktop
from node.sharing.indicator.panel import PanelPosition, lay_out
from node.sharing.indicator.view import ADMISSION, ChatView, plain_text
from node.virtual_desktops.canvas import Box, Canvas
from pipeline.proofs.rights import Right

pytestmark = pytest.mark.component

SCREEN = PanelPosition(Box(0, 0, 640, 480), 1, is_at_top=True)


@pytest.mark.parametrize(
    ("text", "plain"),
    [
        ("Ann\n\x00\x1b[2J\u2028Lee", "Ann [2J Lee"),
        ("\u202eAnn\u2066\u200f", "Ann"),
        ("a" + "\u0301" * 50, "a" + "\u0301" * 4),
        ("\ud800\uffff", "\ufffd\ufffd"),
        ("می\u200cخواهم 李雷 हिन्दी <b>", "می\u200cخواهم 李雷 हिन्दी <b>"),
    ],
)
def test_plain_text_keeps_scripts_and_drops_controls(text: str, plain: str) -> None:
    assert plain_text(text) == plain


@given(st.text(st.characters(), max_size=200))
@example("\ufdfd" * 200)
@example("שלום\u202e" * 40)
@example("Z" + "\u0489" * 199)
def test_guest_name_cannot_break_the_layout(name: str) -> None:
    guest = GuestView("A" + name, "1a2b3c4d5e6f", ("keyboard",), True)
    view = DesktopView((guest,), Question(1, f"Admit {name}? Code 939 462", ADMISSION), "")
    with closing(Canvas(24)) as canvas:
        panel = lay_out(canvas, view, SCREEN, is_armed=True)
        width, height = panel.box.width, panel.box.height
        assert height < 480
        assert len(canvas.render(width, height, panel.shapes)) == 4 * width * height
        labels = {shape.label.text: shape for shape in panel.shapes if shape.label}
        for text in ("(unverified name) 1a2b3c4d5e6f", "keyboard"):
            box, _, label = labels[text]
            assert canvas.measure(label, 10_000)[0] <= box.width
            assert box.x + box.width <= width
        assert all(box.x >= 0 and box.y + box.height <= height for box in panel.buttons.values())


@pytest.mark.parametrize("note", ["recording", "not recording", "input blocked", "no video", "paused"])
@pytest.mark.parametrize("is_separate", [False, True])
@pytest.mark.parametrize("scale", [1, 1.5])
def test_state_and_rights_are_never_shortened(note, is_separate, scale):
    rights = [f"{right} (once)" for right in Right]
    guests = tuple(GuestView("Ann", "f" * 12, tuple(rights[:count]), False, "away") for count in (1, 3, len(rights)))
    view = DesktopView(guests, None, note, is_separate=is_separate)
    with closing(Canvas(24)) as canvas:
        panel = lay_out(canvas, view, PanelPosition(Box(0, 0, 1280, 720), scale, is_at_top=True), is_armed=True)
        labels = [(shape.label, shape.box) for shape in panel.shapes if shape.label]
        assert any(label.text.lower().endswith(note) for label, _ in labels)
        for label, box in labels:
            assert canvas.measure(label._replace(lines=99), box.width) == canvas.measure(label, box.width), label.text


def test_guests_with_rights_come_first_and_overflow_is_counted() -> None:
    watchers = [GuestView("", f"{number:012x}", (), True) for number in range(50)]
    view = DesktopView((*watchers, GuestView("Ann", "f" * 12, ("mouse",), True)), None, "")
    with closing(Canvas(24)) as canvas:
        texts = [shape.label.text for shape in lay_out(canvas, view, SCREEN, is_armed=True).shapes if shape.label]
    assert "Ann" in texts
    assert texts[-1] == f"and {50 - texts.count('view only')} more: type “who” to list them"


def test_notification_speaks_of_sharing_only_in_a_shared_session():
    desktop = OwnerDesktop(":0", print, print, print, print)
    for is_shared, title in ((True, "Lucid: screen sharing"), (False, "Lucid: screen recording")):
        desktop.show(DesktopView((), None, "", is_shared=is_shared))
        desktop.announce("topic", "text")
        assert desktop._announcements._waiting == {"topic": (title, "text")}


@pytest.mark.parametrize("is_at_top", [True, False])
def test_chat_moves_no_button_and_stays_on_the_screen(is_at_top: bool) -> None:
    places = set()
    for chat in ((ChatView("Ann", "Hi"),), (ChatView("W" * 64, "Stop\n\u202e" * 400),) * 3):
        view = DesktopView((), Question(1, "Admit Bob?", ADMISSION), "", chat=chat, can_reply=True)
        with closing(Canvas(24)) as canvas:
            panel = lay_out(canvas, view, SCREEN._replace(is_at_top=is_at_top), is_armed=True)
        assert panel.box.height < 480
        assert chat[0].name in [shape.label.text for shape in panel.shapes if shape.label]
        places.add(frozenset((name, box.x, panel.box.y + box.y) for name, box in panel.buttons.items()))
    assert len(places) == 1
