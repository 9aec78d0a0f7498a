"""A GTK or Qt program with two windows, each with every kind of pop-up. Run it with Debian's Python: popups.py gtk|qt.

Each window has four rows of equal height: a drop-down list, a context menu with a tooltip, a dialog and a drag source.
"""

import sys
from importlib import import_module
from typing import Any

WINDOWS = {"News": 400, "My Bank": 40}
"""Titles and left edges."""
TOP, WIDTH, HEIGHT = 60, 300, 240
TEXT = "account 0532 0130 00"


def gtk() -> None:
    import_module("gi").require_version("Gtk", "3.0")
    kit, gdk = import_module("gi.repository.Gtk"), import_module("gi.repository.Gdk")

    def build(title: str, left: int) -> Any:
        window, rows = kit.Window(title=title), kit.Box(orientation=kit.Orientation.VERTICAL, homogeneous=True)
        choice, ask, drag = kit.ComboBoxText(), kit.Button(label="ask"), kit.Button(label="drag")
        for _ in range(3):
            choice.append_text(TEXT)
        ask.connect("clicked", lambda _: kit.MessageDialog(transient_for=window, text=TEXT).run() and close_dialogs())
        drag.drag_source_set(gdk.ModifierType.BUTTON1_MASK, [kit.TargetEntry.new("STRING", 0, 0)], gdk.DragAction.COPY)
        drag.connect("drag-begin", lambda _, context: kit.drag_set_icon_widget(context, label(), -10, -10))
        for row in (choice, kit.Entry(tooltip_text=TEXT), ask, drag):
            rows.add(row)
        window.add(rows)
        window.set_default_size(WIDTH, HEIGHT)
        window.move(left, TOP)
        window.show_all()
        return window

    def label() -> Any:
        return kit.Label(label=TEXT, visible=True)

    def close_dialogs() -> None:
        for window in kit.Window.list_toplevels():
            if isinstance(window, kit.MessageDialog):
                window.destroy()

    _windows = [build(title, left) for title, left in WINDOWS.items()]
    kit.main()


def qt() -> None:
    kit, gui, core = (import_module(f"PyQt5.{name}") for name in ("QtWidgets", "QtGui", "QtCore"))
    application = kit.QApplication(["popups"])

    def build(title: str, left: int) -> Any:
        window = kit.QWidget(windowTitle=title)
        choice, ask, drag = kit.QComboBox(), kit.QPushButton("ask"), kit.QPushButton("drag")
        choice.addItems([TEXT] * 3)
        # a dialog without a parent window
        ask.clicked.connect(lambda: kit.QMessageBox.information(None, "Details", TEXT))
        drag.pressed.connect(lambda: start_drag(drag))
        rows = kit.QVBoxLayout(window)
        for row in (choice, kit.QLineEdit(toolTip=TEXT), ask, drag):
            row.setSizePolicy(kit.QSizePolicy.Expanding, kit.QSizePolicy.Expanding)
            rows.addWidget(row, 1)
        window.setGeometry(left, TOP, WIDTH, HEIGHT)
        window.show()
        return window

    def start_drag(source: Any) -> None:
        dragging = gui.QDrag(source)
        dragging.setMimeData(core.QMimeData())
        dragging.setPixmap(source.grab())
        dragging.exec()

    _windows = [build(title, left) for title, left in WINDOWS.items()]
    application.exec()


if __name__ == "__main__":
    {"gtk": gtk, "qt": qt}[sys.argv[1]]()
