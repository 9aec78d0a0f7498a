"""Chooses the source of pictures for a display, in the screen process (pipeline.sources.screen)."""

from pipeline.sources.display import NoDisplayError
from pipeline.sources.redaction import RedactionRules
from pipeline.sources.source import GrabError, ScreenSource
from pipeline.sources.viewport import PICK_HINT, X_SESSION, CaptureTarget, NoXServerError
from pipeline.sources.wayland import describe_absent, find_socket
from pipeline.sources.wayland_screen import WaylandScreen
from pipeline.sources.x11_screen import XScreen


def open_screen(display: str, part: CaptureTarget, hidden: RedactionRules) -> ScreenSource:
    """Open a display by name. For Xwayland, which sees only X windows, open its Wayland session instead.

    Raises NoDisplayError. It is a ScreencopyUnavailableError if only the desktop portal can capture the display.
    """
    if part.portal is not None:
        from pipeline.sources.portal.screen import PortalScreen

        _refuse_covered_windows(display, hidden)
        return PortalScreen(part.portal.fd, hidden.zones, part.portal.fps)
    session = find_socket(display)
    if ":" in display and (screen := _open_x(display, part, hidden, may_be_wayland=session is not None)) is not None:
        return screen
    _refuse_covered_windows(display, hidden)
    if session is not None and part.window:
        raise NoDisplayError(f"a Wayland session does not reveal the titles of its windows: {PICK_HINT}")
    if session is not None:
        return WaylandScreen(session, part, hidden.zones)
    if ":" not in display:
        raise NoXServerError(describe_absent(display))
    raise NoDisplayError(
        f"{display} belongs to a Wayland session, whose socket was not found: run this command in a terminal of that "
        "session, or set XDG_RUNTIME_DIR and WAYLAND_DISPLAY"
    )


def _open_x(display: str, part: CaptureTarget, hidden: RedactionRules, *, may_be_wayland: bool) -> XScreen | None:
    """Open an X display. Return None if it is an Xwayland that cannot show what is wanted."""
    try:
        screen = XScreen(display, part, hidden)
    except NoDisplayError as problem:
        if may_be_wayland and part.window and not part.identity and not isinstance(problem, NoXServerError):
            raise NoDisplayError(f"{problem}; for a Wayland window, {PICK_HINT}") from problem
        raise
    try:
        if part.window or not screen.belongs_to_wayland() or not screen.is_dark(screen.whole()):
            return screen
    except GrabError:  # the root window of a rootless Xwayland may have no pixels at all
        pass
    except BaseException:
        screen.close()
        raise
    screen.close()
    return None


def _refuse_covered_windows(display: str, hidden: RedactionRules) -> None:
    if hidden.windows or hidden.applications:
        raise NoDisplayError(
            f"the policy covers windows, but {display} is a Wayland session, which does not reveal where they are: use "
            "only zones under [screen], or remove [screen] and pick a single window with --window and no title, or "
            f"{X_SESSION}"
        )
