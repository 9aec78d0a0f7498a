"""The tor of a command that works without the daemon."""

import pytest
import trio

from node.exits import UnavailableError
from node.home.data_directory import Home
from node.home.settings import Config
from node.tor.blocking import BOOTSTRAP_TIMEOUT_S
from node.tor.interface import TorState, TorStatus
from node.transport.command_tor import CommandTor


class BlockedTor:
    def status(self):
        return TorStatus(TorState.CONNECTING, progress=10, reason="connected to a relay")

    async def changed(self, _status):
        await trio.sleep_forever()


@pytest.mark.parametrize("wait", [CommandTor.exit_socks, CommandTor.connected])
async def test_tor_that_never_connects_is_given_up(wait, tmp_path, nursery, autojump_clock):
    tor = CommandTor(Home(tmp_path), Config(), nursery)
    tor._tor = BlockedTor()
    with pytest.raises(UnavailableError, match="cannot connect to the Tor network: connected to a relay"):
        await wait(tor)
    assert trio.current_time() == BOOTSTRAP_TIMEOUT_S
