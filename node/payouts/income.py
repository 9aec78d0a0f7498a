"""The treasury's income in a payout period: the USDT transfers that TRON has solidified (made final)."""

from collections.abc import Sequence
from typing import Final, Protocol

from consensus.ids import Address, Digest, keccak256
from node.network_spec.payout_config import Payouts
from node.payouts.payroll import MonthSpan
from node.tron.responses import TronLog

TRANSFER: Final = Digest(keccak256(b"Transfer(address,address,uint256)"))


class TronLogs(Protocol):
    """The part of the TRON client that this module uses."""

    async def logs(
        self, contract: Address, topics: Sequence[bytes | None], since_ms: int, until_ms: int
    ) -> list[TronLog]:
        """Return a contract's events in final blocks from `since_ms` to before `until_ms`. Raises UnavailableError."""


async def income(tron: TronLogs, payouts: Payouts, span: MonthSpan) -> int:
    """Return the treasury's income in a payout period, in µUSDT. Raises UnavailableError.

    Transfers from the treasury itself or from its routers do not count.
    """
    wanted = [TRANSFER, None, _word(payouts.treasury)]
    found = await tron.logs(payouts.usdt, wanted, span.begins, span.ends)
    own = {*map(_word, payouts.own_addresses)}
    return sum(int.from_bytes(log.data, "big") for log in found if log.topics[1] not in own)


def _word(address: Address) -> Digest:
    return Digest(address.rjust(32, b"\0"))
