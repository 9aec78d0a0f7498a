"""The list of all daemon calls, from which the HTTP routes and the API reference are generated."""

from collections.abc import Mapping
from types import ModuleType
from typing import Any, Final

from node.accounts import calls as accounts
from node.backup import calls as backup
from node.chain import pool_calls as pools
from node.chain.voting import governance_calls as governance
from node.control import settings_calls as settings
from node.control.declaration import DaemonCall
from node.health import calls as health
from node.health.waiting.calls import WAITING
from node.jobs import calls as jobs
from node.network_spec import calls as network
from node.network_spec import inspection_calls as inspection
from node.payouts import calls as payouts
from node.payouts.address_requests import request_calls as payout_requests
from node.payouts.books import books_calls as books
from node.payouts.multisig import order_calls as treasury_orders
from node.payouts.multisig.view_calls import TREASURY_VIEW
from node.payouts.stages import stage_calls as stages
from node.search import calls as search
from node.sessions import calls as sessions
from node.sessions.keys import key_calls as keys
from node.sharing import calls as sharing
from node.volunteering import calls as owners


def _declared_in(module: ModuleType) -> tuple[DaemonCall[Any, Any], ...]:
    return tuple(value for value in vars(module).values() if isinstance(value, DaemonCall))


BY_FEATURE: Final[Mapping[str, tuple[DaemonCall[Any, Any], ...]]] = {
    "Status": (*_declared_in(health), WAITING),
    "Sessions": _declared_in(sessions),
    "Search": _declared_in(search),
    "Shared desktops": _declared_in(sharing),
    "Jobs": _declared_in(jobs),
    "Network membership": _declared_in(network),
    "Peers and blocks": _declared_in(inspection),
    "Storage for others": _declared_in(owners),
    "Keys": _declared_in(keys),
    "Settings": _declared_in(settings),
    "Backups": _declared_in(backup),
    "Accounts": _declared_in(accounts),
    "Governance": _declared_in(governance),
    "Pools": _declared_in(pools),
    "Payouts": _declared_in(payouts),
    "Payout requests": _declared_in(payout_requests),
    "Bookkeeping": _declared_in(books),
    "Payout stages": _declared_in(stages),
    "Treasury orders": (*_declared_in(treasury_orders), TREASURY_VIEW),
}
CALLS: Final[Mapping[str, DaemonCall[Any, Any]]] = {call.name: call for calls in BY_FEATURE.values() for call in calls}
