"""What the settings pages share: who may use them, and how a refused form is shown."""

from typing import Any, Final

from fastapi import Depends, Request
from fastapi.responses import Response

from node.exits import NO, USAGE, CheckFailedError, CommandError
from node.web.accounts import Scope
from node.web.auth import Authenticated, needs
from node.web.rendering import page


async def _refuse_tokens(who: Authenticated) -> None:
    if not who.csrf:
        raise CheckFailedError("an API token cannot use the settings: sign in to the web UI")


SIGNED_IN: Final = [Depends(_refuse_tokens)]
"""The dependencies of a route for people, whatever their role. A token could otherwise widen its own access."""
OPERATOR: Final = [needs(Scope.OPERATE), *SIGNED_IN]
"""The dependencies of a route for operators."""


def form_page(request: Request, template: str, error: CommandError | None = None, **facts: Any) -> Response:
    """Render a settings page, with the reason and the status of a refusal if there is one."""
    status = 200 if error is None else {USAGE: 400, NO: 403}.get(error.code, 503)
    return page(request, template, status=status, wrong=str(error or ""), **facts)
