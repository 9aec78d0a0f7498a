"""What the settings pages share: who may use them, and how a refused form is shown."""

from typing import Final

from fastapi import Request
from fastapi.responses import Response

from node.exits import NO, USAGE, CommandError
from node.web.accounts import Scope
from node.web.auth import needs, requires_login
from node.web.rendering import page

OPERATOR: Final = [needs(Scope.OPERATE), requires_login]
"""The dependencies of a route for operators. Tokens are refused, because they could widen their own access."""


def form_page(request: Request, template: str, error: CommandError | None = None, /, **values: object) -> Response:
    """Render a settings page, with the reason and the status of a refusal if there is one."""
    status = 200 if error is None else {USAGE: 400, NO: 403}.get(error.code, 503)
    return page(request, template, status=status, wrong=str(error or ""), **values)
