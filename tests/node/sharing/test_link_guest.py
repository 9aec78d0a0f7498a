"""What a guest is told when a link cannot be dialled."""

from functools import partial

import pytest

from node.exits import UnavailableError
from node.sharing.guest.link_guest import _open_socket
from node.tor.socks import dial


async def test_failure_of_the_guests_own_tor_is_not_blamed_on_the_link(tmp_path):
    dial_without_tor = partial(dial, tmp_path / "socks", "desktop.onion", 80, "guest")
    with pytest.raises(UnavailableError, match=r"^this computer's tor does not answer"):
        async with _open_socket(dial_without_tor, "desktop.onion", "/", lambda: 1):
            pass
