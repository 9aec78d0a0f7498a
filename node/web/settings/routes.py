"""The routes of all settings pages."""

from typing import Final

from fastapi import APIRouter

from node.web.settings import (
    accounts,
    alerts,
    archive,
    backups,
    connection,
    network,
    own_account,
    owners,
    restart,
    restore,
    sections,
    tokens,
)

router: Final = APIRouter()
for _part in (
    sections,
    restart,
    backups,
    restore,
    alerts,
    connection,
    accounts,
    own_account,
    tokens,
    network,
    owners,
    archive,
):
    router.include_router(_part.router)
