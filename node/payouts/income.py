"""What came into a network's treasury in a MONTH: the transfers of USDT that TRON calls solid."""

from collections.abc import Sequence
from typing import Final, Protocol

from consensus.ids import Address, Digest, keccak256
from node.network_spec.payout_config import Payouts
from node.payouts.payroll import MonthSpan
from node.tron.responses import TronLog

TRANSFER: Final = Digest(keccak256(b"Transfer(address,address,uint256)"))


class TronLogs(Protocol):
    """TRON, as far as it is asked here."""

    async def logs(
        self, contract: Address, topics: Sequence[bytes | None], since_ms: int, until_ms: int
    ) -> list[TronLog]:
        """A contract's solid events from one millisecond to before another, all of them; raises Unavailable."""


async def income(tron: TronLogs, payouts: Payouts, span: MonthSpan) -> int:
    """µUSDT that others paid into the treasury; what came from itself or its routers is its own money. Raises Unavailable."""
    wanted = [TRANSFER, None, _word(payouts.treasury)]
    found = await tron.logs(payouts.usdt, wanted, span.begins, span.ends)
    own = {*map(_word, (payouts.treasury, payouts.router, payouts.kyc_router))}
    return sum(int.from_bytes(log.data, "big") for log in found if log.topics[1] not in own)


def _word(address: Address) -> Digest:
    return Digest(address.rjust(32, b"\0"))
