"""The fake's notification server. Source: Desktop Notifications Specification 1.2."""

import itertools

from tests.desktops.bus import path_of
from tests.desktops.desktop import Notification
from tests.desktops.service import Call, Service, Variants

NAME = "org.freedesktop.Notifications"
DISMISSED, CLOSED_BY_CALL = 2, 3
_LEFT, _TOP, _WIDTH, _HEIGHT = 390, 130, 500, 32
"""The row of buttons in the banner."""


class Notifications:
    def __init__(self, service: Service, *, has_actions: bool) -> None:
        self._service, self._has_actions, self._numbers = service, has_actions, itertools.count(1)
        self._shown = dict[int, tuple[str, str, str, dict[str, str]]]()
        capabilities = [*["actions"] * has_actions, "body", "body-markup", "icon-static", "persistence", "sound"]
        service.offer(f"{NAME}.GetCapabilities", "", "as", lambda _: capabilities)
        service.offer(f"{NAME}.GetServerInformation", "", "ssss", lambda _: ["gnome-shell", "GNOME", "48", "1.2"])
        service.offer(f"{NAME}.Notify", "susssasa{sv}i", "u", self._notify)
        service.offer(f"{NAME}.CloseNotification", "u", "", lambda _, number: self._close(number, CLOSED_BY_CALL))

    def shown(self) -> list[Notification]:
        return [Notification(title, body, tuple(buttons)) for _, title, body, buttons in self._shown.values()]

    def find(self, label: str) -> tuple[int, int] | None:
        for *_, buttons in self._shown.values():
            if label in buttons:
                return int(_LEFT + (list(buttons).index(label) + 0.5) * _WIDTH / len(buttons)), _TOP + _HEIGHT // 2
        return None

    def press(self, label: str) -> None:
        number, (sender, *_, buttons) = next(item for item in self._shown.items() if label in item[1][3])
        self._service.emit(path_of(NAME), f"{NAME}.ActionInvoked", "us", number, buttons[label], to=sender)
        self._close(number, DISMISSED)

    def click(self, x: float, y: float, *, is_down: bool) -> bool:
        """Return whether a button of a notification takes a click at this position."""
        labels = next((list(buttons) for *_, buttons in self._shown.values() if buttons), None)
        if not labels or not (0 <= x - _LEFT < _WIDTH and 0 <= y - _TOP < _HEIGHT):
            return False
        if not is_down:
            self.press(labels[int((x - _LEFT) * len(labels) / _WIDTH)])
        return True

    def dismiss(self) -> None:
        for number in tuple(self._shown):
            self._close(number, DISMISSED)

    def _notify(
        self, call: Call, _app: str, replaced: int, _icon: str, title: str, body: str, actions: list[str], *_: Variants
    ) -> int:
        number = replaced if replaced in self._shown else next(self._numbers)
        pairs = zip(actions[::2], actions[1::2], strict=False) if self._has_actions else ()
        buttons = [(label, key) for key, label in pairs if key != "default"][:3]  # GNOME shows no more
        self._shown[number] = call.sender, title, body, dict(buttons)
        return number

    def _close(self, number: int, reason: int) -> None:
        if closed := self._shown.pop(number, None):
            self._service.emit(path_of(NAME), f"{NAME}.NotificationClosed", "uu", number, reason, to=closed[0])
