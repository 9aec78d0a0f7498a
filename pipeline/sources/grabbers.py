"""Chooses the source of pictures for a display, in the screen process (pipeline.sources.screen)."""

from contextlib import suppress

from pipeline.sources.display import NoDisplayError
from pipeline.sources.redaction import RedactionRules
from pipeline.sources.source import ScreenSource
from pipeline.sources.viewport import X_SESSION, CaptureTarget, NoXServerError
from pipeline.sources.wayland import ScreencopyUnavailableError, find_socket
from pipeline.sources.wayland_screen import WaylandScreen
from pipeline.sources.x11_screen import XScreen


def open_screen(display: str, part: CaptureTarget, hidden: RedactionRules) -> ScreenSource:
    """Open a display by name. For Xwayland, which sees only X windows, open its Wayland session instead."""
    session = None if hidden != RedactionRules() else find_socket(display)  # Wayland windows cannot be covered
    if ":" not in display and hidden != RedactionRules():
        raise NoDisplayError(
            f"the policy covers parts of the screen, but nothing can be covered on {display}, a Wayland session: "
            f"{X_SESSION}"
        )
    if ":" not in display:
        if session is None:
            raise NoXServerError(f"there is no display {display}: X displays are called :0, :1 and so on")
        return WaylandScreen(session, part)
    screen = XScreen(display, part, hidden)
    try:
        if part.window or not screen.belongs_to_wayland() or not screen.is_dark(screen.whole()):
            return screen
    except BaseException:
        screen.close()
        raise
    screen.close()
    if session is not None:
        with suppress(ScreencopyUnavailableError):
            return WaylandScreen(session, part)
    raise NoDisplayError(f"{display} belongs to a Wayland session, whose windows no X program can see: {X_SESSION}")
