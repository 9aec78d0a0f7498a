"""The daemon call with which `doctor` checks the TRON nodes."""

from node.control.declaration import NoFields
from node.control.server import ControlServer, Request
from node.network_spec.payout_config import Payouts
from node.payouts import calls
from node.tron.node_settings import parse_nodes
from node.tron.worker_client import Tron


def register_tron_check(control: ControlServer, tron: Tron | None, payouts: Payouts | None) -> None:
    """Register the handler. Without a running client it reports no nodes."""

    async def check(_request: Request[NoFields]) -> calls.TronCheckResult:
        if tron is None:
            return {"nodes": [], "problems": []}
        problems = await tron.check(*(() if payouts is None else (payouts.tron, payouts.usdt)))
        return {
            "nodes": [node.name for node in parse_nodes(tron.endpoints)],
            "problems": [{"requirement": requirement, "message": message} for requirement, message in problems],
        }

    control.register(calls.TRON_CHECK, check)
