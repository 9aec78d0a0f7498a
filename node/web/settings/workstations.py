"""The checkboxes that limit an account or a token to some workstations."""

from collections.abc import Mapping

from fastapi import Request

from node.exits import CommandError
from node.home.data_directory import Home
from node.sessions.workstations import Workstation, own_workstation, resolve_workstations, source_workstations
from node.web.accounts import Recorders
from node.web.request_log import add_log_details


def limit_choices(home: Home) -> list[Workstation]:
    """Return the workstations to offer, or none if the library has only this node's sessions. Blocks."""
    try:
        sources = source_workstations(home)
    except CommandError:  # access must be revocable even if the records cannot be read
        return []
    return [*sources, *filter(None, [own_workstation(home)])] if sources else []


def chosen_limit(home: Home, request: Request, sent: Mapping[str, str]) -> Recorders:
    """Return the limit in a form. Blocks; raises UsageError."""
    ticked = [name.removeprefix("recorder ") for name in sent if name.startswith("recorder ")]
    recorders = resolve_workstations(home, ticked) if ticked else None
    if recorders is not None:
        add_log_details(request, recorder=" ".join(sorted(recorders)))
    return recorders
