"""Opens the desktop portal for a recording, with this user's session bus and this node's remembered consent."""

from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from functools import partial
from pathlib import Path
from typing import Final

import trio

from node.home.data_directory import Home, desktop_entries, session_bus
from pipeline.sources.portal.libpipewire import load_library
from pipeline.sources.portal.options import Connectors, PortalOptions
from pipeline.sources.portal.session import PortalSession, open_portal
from pipeline.sources.wayland import list_connectors

CONNECTORS_S: Final = 5.0


def token_file(home: Home, *, is_shared: bool) -> Path:
    """Return the file of the remembered consent. The consent to record does not include input, so there are two."""
    return home.portal / ("share.token" if is_shared else "record.token")


def open_desktop_portal(
    home: Home,
    display: str,
    notify: Callable[[str], None],
    *,
    is_shared: bool,
    window: bool,
    monitor: str,
    choose_again: bool,
) -> AbstractAsyncContextManager[PortalSession]:
    """Return a context in which the desktop may be captured. Raises NoDisplayError."""
    load_library()  # fail before the owner is asked
    options = PortalOptions(
        session_bus(),
        is_shared=is_shared,
        window=window,
        monitor=monitor,
        token_file=None if window else token_file(home, is_shared=is_shared),
        choose_again=choose_again,
        applications=desktop_entries(),
        connectors=partial(_connectors, display),
        notify=notify,
    )
    return open_portal(options)


async def _connectors(display: str) -> Connectors:
    with trio.move_on_after(CONNECTORS_S):
        return await trio.to_thread.run_sync(list_connectors, display, abandon_on_cancel=True)
    return {}
