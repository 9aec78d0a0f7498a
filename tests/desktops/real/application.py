"""The application on a real test desktop. It runs in the root, with Debian's Python and GTK 4.

It fills each monitor with a picture, and logs its input in the format that tests/desktops/desktop.py reads.
"""

import json
import sys

import gi

gi.require_versions({"Gdk": "4.0", "Gtk": "4.0"})
from gi.repository import Gdk, Gio, GLib, Gtk  # noqa: E402 - the versions must be chosen first

NAME = "org.lucid.TestApplication"
INTERFACE = f"""<node><interface name="{NAME}">
  <method name="Show"><arg type="s" name="connector"/><arg type="s" name="file"/></method>
  <method name="Open"><arg type="i" name="width"/><arg type="i" name="height"/><arg type="s" name="colour"/></method>
  <method name="Close"/>
  <method name="HasFocus"><arg type="b" direction="out"/></method>
</interface></node>"""
MODIFIERS = {
    "ctrl": Gdk.ModifierType.CONTROL_MASK,
    "alt": Gdk.ModifierType.ALT_MASK,
    "super": Gdk.ModifierType.SUPER_MASK,
    "shift": Gdk.ModifierType.SHIFT_MASK,
}
PASTE = {(Gdk.KEY_v, "ctrl"), (Gdk.KEY_v, "ctrl+shift"), (Gdk.KEY_Insert, "shift")}
CONTROLS = {Gdk.KEY_Return: "\n", Gdk.KEY_KP_Enter: "\n", Gdk.KEY_Tab: "\t"}


def log(*event: object) -> None:
    with open(sys.argv[1], "a") as file:
        file.write(json.dumps(event) + "\n")


def plain(colour: str) -> Gdk.Texture:
    return Gdk.MemoryTexture.new(1, 1, Gdk.MemoryFormat.R8G8B8, GLib.Bytes(bytes.fromhex(colour[1:])), 3)


class Canvas(Gtk.Window):
    def __init__(self, title: str, colour: str, number: int) -> None:
        self.picture = Gtk.Picture(paintable=plain(colour), content_fit=Gtk.ContentFit.FILL, can_shrink=True)
        super().__init__(title=title, decorated=False, child=self.picture)
        self._number, self._composer = number, Gtk.IMContextSimple()
        self._composer.connect("commit", lambda _, text: log("text", text))
        keys = Gtk.EventControllerKey(propagation_phase=Gtk.PropagationPhase.CAPTURE)
        keys.connect("key-pressed", self._on_key, True)
        keys.connect("key-released", self._on_key, False)
        buttons = Gtk.GestureClick(button=0)
        buttons.connect("pressed", self._on_button, True)
        buttons.connect("released", self._on_button, False)
        wheel = Gtk.EventControllerScroll(flags=Gtk.EventControllerScrollFlags.BOTH_AXES)
        wheel.connect("scroll", lambda _, right, down: log("scroll", right, down))
        for controller in (keys, buttons, wheel):
            self.add_controller(controller)

    def _on_button(self, gesture: Gtk.GestureClick, _count: int, x: float, y: float, is_down: bool) -> None:
        log("click", gesture.get_current_button(), is_down, int(x), int(y), self._number)

    def _on_key(self, keys: Gtk.EventControllerKey, keysym: int, _code: int, state: int, is_down: bool) -> bool:
        modifiers = "+".join(name for name, mask in MODIFIERS.items() if state & mask)
        log("key", keysym, is_down, modifiers)
        if is_down and (Gdk.keyval_to_lower(keysym), modifiers) in PASTE:
            self.get_clipboard().read_text_async(None, lambda board, done: log("text", board.read_text_finish(done)))
        elif not self._composer.filter_keypress(keys.get_current_event()) and is_down and keysym in CONTROLS:
            log("text", CONTROLS[keysym])
        return True


class Application:
    def __init__(self) -> None:
        self._canvases, self._windows = dict[str, Canvas](), list[Canvas]()
        self._monitors = Gdk.Display.get_default().get_monitors()
        self._monitors.connect("items-changed", lambda *_: GLib.timeout_add(200, self._fill_monitors))
        self._fill_monitors()
        bus = Gio.bus_get_sync(Gio.BusType.SESSION)
        interface = Gio.DBusNodeInfo.new_for_xml(INTERFACE).interfaces[0]
        bus.register_object("/" + NAME.replace(".", "/"), interface, self._on_call)
        Gio.bus_own_name_on_connection(bus, NAME, Gio.BusNameOwnerFlags.NONE)

    def _fill_monitors(self) -> None:
        monitors = {monitor.get_connector(): monitor for monitor in self._monitors}
        for connector in self._canvases.keys() - monitors.keys():
            self._canvases.pop(connector).destroy()
        for number, (connector, monitor) in enumerate(sorted(monitors.items())):
            if connector not in self._canvases:
                canvas = self._canvases[connector] = Canvas(connector, sys.argv[2], number)
                canvas.fullscreen_on_monitor(monitor)
                canvas.present()

    def _on_call(self, *call: object) -> None:
        *_, method, arguments, invocation = call
        result = None
        if method == "Show":
            self._canvases[arguments[0]].picture.set_paintable(Gdk.Texture.new_from_filename(arguments[1]))
        elif method == "Open":
            self._windows.append(window := Canvas("window", arguments[2], -1))
            window.set_default_size(arguments[0], arguments[1])
            window.present()
        elif method == "Close":
            while self._windows:
                self._windows.pop().destroy()
        else:
            result = GLib.Variant("(b)", (any(canvas.is_active() for canvas in self._canvases.values()),))
        invocation.return_value(result)


if __name__ == "__main__":
    GLib.set_prgname(NAME)
    Gtk.init()
    application = Application()
    GLib.MainLoop().run()
