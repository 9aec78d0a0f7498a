"""The treasury's roles and this node's money as the daemon last saw them, in HOME/payrolls/treasury.

`status` and a stopped node read this file instead of asking TRON.
"""

import json
from typing import Final

from node.control.schema import json_as
from node.files.state_file import OnDamage, StateFile
from node.home.data_directory import Home
from node.payouts.multisig.view_calls import TreasuryView
from pipeline import durable

_FILE: Final = "treasury"
STORED_VIEW: Final = StateFile(
    f"payrolls/{_FILE}",
    json_as(TreasuryView),
    OnDamage.REBUILD,
    "your roles and balances are not shown until the next check",
    is_transient=True,
)


def read_view(home: Home) -> TreasuryView | None:
    """Return the stored view, if there is one."""
    return STORED_VIEW.read(home.payrolls / _FILE)


def store_view(home: Home, view: TreasuryView) -> None:
    """Replace the stored view. Raises OSError."""
    home.payrolls.mkdir(mode=0o700, exist_ok=True)
    durable.replace(home.payrolls / _FILE, json.dumps(view).encode())
