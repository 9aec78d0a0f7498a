"""Lays the indicator out: a header with the buttons, a row for each guest, notices, the open question and the chat."""

from typing import Final, NamedTuple

from node.sharing.indicator.view import (
    DELIBERATE,
    REPLY_BY_COMMAND,
    Action,
    DesktopView,
    GuestView,
    Question,
    plain_text,
)
from node.virtual_desktops.canvas import Box, Canvas, Label, Shape

WIDTH = 420
ROW = 18
BUTTON = 22
GAP = 4
FONT = 12
"""In pixels at 96 dpi."""
QUESTION_LINES_MAX: Final = 6
CHAT_LINES: Final = 4
BACKGROUND = 0x202124
BORDER = 0xF29900
TEXT = 0xFFFFFF
MUTED = 0xBDC1C6
RED = 0xC5221F
GREEN = 0x188038
GREY = 0x4A4D52
DISABLED = 0x303134


class PanelPosition(NamedTuple):
    """The indicator's position: its monitor, the monitor's scale factor, and the edge."""

    monitor: Box
    scale: float
    is_at_top: bool


class PanelLayout(NamedTuple):
    """The computed layout of the indicator. `box` is in screen coordinates; shapes and buttons are relative to it."""

    box: Box
    shapes: tuple[Shape, ...]
    buttons: dict[Action, Box]


def lay_out(canvas: Canvas, view: DesktopView, placement: PanelPosition, *, is_armed: bool) -> PanelLayout:
    """Lay out the indicator. Its header is at the screen edge, so that the Stop button never moves."""
    monitor = placement.monitor
    builder = _PanelBuilder(canvas, placement)
    if placement.is_at_top:
        builder.add_header(view)
        builder.add_guests(view.guests)
    else:  # the chat is at the inner end, so that a message moves no button
        builder.add_chat(view)
        builder.add_chat_buttons(view)
    builder.add_notices(view)
    if view.question is not None and view.is_asked_elsewhere:
        builder.add_buttons({"answer": "Answer here"})
    elif view.question is not None:
        builder.add_question(view.question, is_armed=is_armed)
    if placement.is_at_top:
        builder.add_chat_buttons(view)
        builder.add_chat(view)
    else:
        builder.add_guests(view.guests)
        builder.add_header(view)
    width = builder.width
    height = builder.y
    frame = Shape(Box(0, 0, width, height), BORDER), Shape(Box(1, 1, width - 2, height - 2), BACKGROUND)
    top = monitor.y if placement.is_at_top else monitor.y + monitor.height - height
    box = Box(monitor.x + (monitor.width - width) // 2, top, width, height)
    return PanelLayout(box, (*frame, *builder.shapes), builder.buttons)


class _PanelBuilder:
    """Builds the indicator's layout row by row, from the top down."""

    def __init__(self, canvas: Canvas, placement: PanelPosition) -> None:
        self._canvas = canvas
        self._placement = placement
        width, self._row, self._button, self._gap, self._font = (
            round(length * placement.scale) for length in (WIDTH, ROW, BUTTON, GAP, FONT)
        )
        self.width = min(width, placement.monitor.width)
        self._left, self._right = 2 * self._gap, self.width - 2 * self._gap
        self.y = self._gap
        self.shapes = list[Shape]()
        self.buttons = dict[Action, Box]()

    def add_header(self, view: DesktopView) -> None:
        left = self._add_button("move", "↓" if self._placement.is_at_top else "↑", GREY, self._right)
        left = self._add_button("stop", "Stop", RED, left)
        if view.is_shared:
            left = self._add_button("revoke", "Revoke all", GREY, left)
        note = plain_text(view.note)
        title = Label(f"{view.title}: {note}" if note else view.title, self._font, is_bold=True)
        if note and self._canvas.measure(title, self.width)[0] > left - self._left:
            # Shortened in the middle, "not recording" could lose its first word.
            title = title._replace(text=note.capitalize())
        self.shapes.append(Shape(Box(self._left, self.y, left - self._left, self._button), BORDER, title))
        self.y += self._button + self._gap

    def add_guests(self, guests: tuple[GuestView, ...]) -> None:
        """List as many guests as fit on half of the monitor, those with the most rights first."""
        end = self.y + self._placement.monitor.height // 2
        for index, guest in enumerate(sorted(guests, key=lambda guest: -len(guest.rights))):
            if index and self.y + 2 * self._row > end:
                self._add_paragraph(Label(f"and {len(guests) - index} more: type “who” to list them", self._font))
                break
            self._add_guest(guest)
        self.y += self._gap

    def add_notices(self, view: DesktopView) -> None:
        for notice in view.notices:
            self._add_paragraph(Label(notice, self._font, lines=QUESTION_LINES_MAX))
            self.y += self._gap
        self.add_buttons({"copy": view.copy_label, "record": "Record from now" * view.awaits_guest})

    def add_chat_buttons(self, view: DesktopView) -> None:
        if view.chat:
            if not view.can_reply:
                self._add_paragraph(Label(REPLY_BY_COMMAND, self._font, lines=2))
            self.add_buttons({"dismiss": "Dismiss", "reply": "Reply" * view.can_reply})

    def add_chat(self, view: DesktopView) -> None:
        """Draw each message below its author and indented, so that it cannot pass for a notice or a question."""
        indent = 4 * self._gap
        for line in view.chat:
            space = self._right - self._left
            left = self._add_word(Label(plain_text(line.name), self._font, is_bold=True), TEXT, self._left, space // 2)
            self._add_word(Label("writes:", self._font), MUTED, left, self._right - left)
            self.y += self._row
            self._add_paragraph(Label(plain_text(line.text), self._font, lines=CHAT_LINES), indent)
            self.y += self._gap

    def add_buttons(self, labels: dict[Action, str]) -> None:
        """Add a row of those buttons that have a label, from the right."""
        left = self._right
        for action, text in labels.items():
            left = self._add_button(action, text, GREY, left) if text else left
        self.y += (self._button + self._gap) * any(labels.values())

    def add_question(self, question: Question, *, is_armed: bool) -> None:
        self._add_paragraph(Label(plain_text(question.text), self._font, is_bold=True, lines=QUESTION_LINES_MAX))
        self.y += self._gap
        space = self._right - self._left
        fits = sum(self._button_width(text) + self._gap for _, text in question.choices) <= space
        for row in [question.choices] if fits else [(choice,) for choice in question.choices]:
            left = self._right
            for decision, text in reversed(row):
                colour = GREY if decision in {"deny", "refuse"} else GREEN
                is_enabled = is_armed or decision not in DELIBERATE
                left = self._add_button(decision, text, colour if is_enabled else DISABLED, left, 0 if fits else space)
            self.y += self._button + self._gap

    def _add_guest(self, guest: GuestView) -> None:
        """Draw the name as a separate label, so that it can neither reorder nor displace the text after it."""
        name = plain_text(guest.name)
        label = Label(f"(unverified name) {guest.node}".rstrip() if name else f"Guest {guest.node}", self._font)
        left = self._left
        if name:
            space = self._right - left - self._canvas.measure(label, self.width)[0] - self._gap
            left = self._add_word(Label(name, self._font, is_bold=True), TEXT, left, space)
        left = self._add_word(label, MUTED, left, self._right - left) + self._gap
        allowed = ", ".join(guest.rights) or ("view only" if guest.watches else "" if guest.state else "no rights")
        rights = Label(": ".join(filter(None, (guest.state, allowed))), self._font, lines=2)
        if self._canvas.measure(rights, self.width)[0] <= self._right - left:
            self._add_word(rights, TEXT, left, self._right - left)
            self.y += self._row
        else:
            self.y += self._row
            self._add_paragraph(rights)

    def _add_word(self, label: Label, colour: int, left: int, space: int) -> int:
        """Add a label to the current row, and return where the next one starts."""
        self.shapes.append(Shape(Box(left, self.y, max(space, 0), self._row), colour, label))
        return left + min(space, self._canvas.measure(label, space)[0]) + self._gap

    def _add_paragraph(self, label: Label, indent: int = 0) -> None:
        width = self._right - self._left - indent
        height = max(self._row, self._canvas.measure(label, width)[1])
        self.shapes.append(Shape(Box(self._left + indent, self.y, width, height), TEXT, label))
        self.y += height

    def _button_width(self, text: str) -> int:
        return self._canvas.measure(Label(text, self._font), self.width)[0] + 4 * self._gap

    def _add_button(self, action: Action, text: str, colour: int, right: int, width: int = 0) -> int:
        """Add a button that ends at `right`, and return where the one to its left ends."""
        label = Label(text, self._font)
        padding = 2 * self._gap
        width = width or self._button_width(text)
        box = self.buttons[action] = Box(right - width, self.y, width, self._button)
        self.shapes += Shape(box, colour), Shape(box._replace(x=box.x + padding), TEXT, label)
        return box.x - self._gap
