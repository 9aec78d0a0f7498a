"""Follows the compliance key and the pauser on TRON, where the treasury can replace them."""

import math
from contextlib import suppress
from typing import Final, NamedTuple

import trio

from consensus.ids import Address
from node.exits import CommandError
from node.network_spec.payout_config import Payouts
from node.tron.reader import TronSimulator
from node.tron.router_state import address_at

PATIENCE_S: Final = 20.0
RECENT_S: Final = 60.0


class RouterKeys(NamedTuple):
    """The holders of the routers' two roles."""

    compliance: Address
    pauser: Address | None = None
    """None until TRON has answered, because the network file does not name the pauser."""


class RouterKeyTracker:
    """The routers' keys as last seen on TRON.

    If TRON does not answer, the last known keys apply. That cannot move money, because the routers check the keys.
    """

    def __init__(self, payouts: Payouts, tron: TronSimulator) -> None:
        self._router = payouts.kyc_router
        self._tron = tron
        self._known = RouterKeys(payouts.compliance)
        self._asked_s = -math.inf

    async def current(self) -> RouterKeys:
        """Ask TRON for the keys."""
        with suppress(CommandError), trio.move_on_after(PATIENCE_S):
            compliance = await address_at(self._tron, self._router, "compliance()")
            self._known = RouterKeys(compliance, await address_at(self._tron, self._router, "pauser()"))
        return self._known

    async def recent(self) -> RouterKeys:
        """Return the keys, asking at most once a minute, so that peers cannot use up a TRON node's rate limit."""
        if trio.current_time() < self._asked_s + RECENT_S:
            return self._known
        self._asked_s = trio.current_time()
        return await self.current()
