"""How the portal behaves on the desktops that distributions ship. Each row cites the tags that it was read from.

- xdg-desktop-portal, `src/`: screen-cast.c and xdp-session-persistence.c for tokens, registry.c (since 1.20).
- xdg-desktop-portal-gnome, `src/`: screencast.c and remotedesktop.c for versions, gnomescreencast.c for streams,
  clipboard.c.
- Mutter 42.9, 43.8 and 46.2, `src/`: wayland/meta-wayland-versions.h and backends/meta-screen-cast-session.c.
- xdg-desktop-portal-kde, `src/`: screencast.h and remotedesktop.h for versions, waylandintegration.cpp (6.7:
  screencasting.cpp) for streams, clipboard.cpp, remotedesktop.cpp, and outputsmodel.cpp for what a token stands for.
- KWin, `src/plugins/screencast/`: screencaststream.cpp and screencastmanager.cpp for the names of PipeWire streams,
  outputscreencastsource.cpp for their end.

| Distribution | GNOME | Plasma |
| --- | --- | --- |
| Debian 12 | 43 | 5.27.5 |
| Debian 13 | 48 | 6.3 |
| Ubuntu 22.04 | 42 | no row: 5.24, where Wayland is not the default |
| Ubuntu 24.04 | 46 | 5.27.11 |
| Ubuntu 26.04 | 50 | 6.6 |
| Fedora 44 | 50 | 6.7 |

What a row does not name is as on GNOME 48. tests/node/sharing/test_plasma_devices.py models Plasma's keyboard layouts,
wheel and clipboard.
"""

from dataclasses import dataclass


@dataclass(frozen=True)
class Version:
    portal: tuple[int, int, int]
    """The tag of xdg-desktop-portal."""
    back_end: str
    """The project and tag of the back end: xdg-desktop-portal-…"""
    screen_cast: int
    stream_properties: tuple[str, ...]
    """Those besides `size` and `source_type`."""
    lacking: tuple[str, ...] = ()
    closes_on_monitor_change: bool = False
    """Whether a RemoteDesktop session does. Every GNOME closes a ScreenCast session."""
    wl_output: int = 4
    points_at_last_stream: bool = False
    """Whether a pointer position refers to the last stream, whichever stream the client names."""

    @property
    def remembers_input(self) -> bool:
        return "tokens" not in self.lacking

    @property
    def screen_saver(self) -> str:
        return "org.freedesktop.ScreenSaver" if self.is_plasma else "org.gnome.ScreenSaver"

    @property
    def is_plasma(self) -> bool:
        """Plasma's RemoteDesktop streams every monitor, and its ScreenCast restores monitors by their positions.

        A session outlasts a lock, and closes with its last stream. A stream closes when its monitor is switched off,
        and shows no sign of a move or a new scale.
        """
        return self.back_end.startswith("kde")

    @property
    def bus_name(self) -> str:
        return f"org.freedesktop.impl.portal.desktop.{self.back_end.split()[0]}"

    @property
    def has_uuid_tokens(self) -> bool:
        return self.portal < (1, 22, 1)


_OLD = ("tokens", "Clipboard", "Registry")
_GNOME = ("id", "position", "mapping_id")
DEFAULT = "GNOME 48"
VERSIONS = {
    "GNOME 42": Version(
        (1, 14, 4), "gnome 42.1", 4, ("id", "position"), _OLD, closes_on_monitor_change=True, wl_output=3
    ),
    "GNOME 43": Version(
        (1, 16, 0), "gnome 43.1", 4, ("id", "position"), _OLD, closes_on_monitor_change=True, wl_output=3
    ),
    "GNOME 46": Version((1, 18, 4), "gnome 46.2", 5, _GNOME, ("Registry",)),
    "GNOME 48": Version((1, 20, 3), "gnome 48.0", 5, _GNOME),
    "GNOME 50": Version((1, 22, 1), "gnome 50.0", 5, _GNOME),
    "Plasma 5.27.5": Version((1, 16, 0), "kde v5.27.5", 4, (), _OLD, points_at_last_stream=True),
    "Plasma 5.27.11": Version((1, 18, 4), "kde v5.27.11", 4, (), _OLD),
    "Plasma 6.3": Version((1, 20, 3), "kde v6.3.5", 4, (), ("Clipboard",)),
    "Plasma 6.6": Version((1, 21, 1), "kde v6.6.4", 4, ("position",)),
    "Plasma 6.7": Version((1, 22, 1), "kde v6.7.4", 5, ("position", "mapping_id")),
}
