"""Refuses the query parameters that an API route would ignore, so that a mistyped filter cannot pass for a result."""

from collections import Counter
from typing import get_args, get_origin

from fastapi import Request
from fastapi.dependencies.utils import get_flat_params
from fastapi.params import Cookie, Header, Path
from fastapi.routing import APIRoute

from node.exits import UsageError


async def check_query(request: Request) -> None:
    """Raise UsageError for a parameter that an API route does not declare, or that is repeated but is not a list."""
    if not request.scope["query_string"] or not request.scope["path"].startswith("/api/"):
        return
    declared = _query_parameters(request.scope["route"])
    for name, count in Counter(name for name, _ in request.query_params.multi_items()).items():
        if name not in declared:
            accepted = f"use {', '.join(declared)}" if declared else "this route has none"
            raise UsageError(f"{name[:40]}: unknown query parameter; {accepted}")
        if count > 1 and not declared[name]:
            raise UsageError(f"{name}: this query parameter can be given only once")


def _query_parameters(route: APIRoute) -> dict[str, bool]:
    """Return the names of a route's query parameters, each with whether it is a list."""
    return {
        field.alias: _is_list(field.field_info.annotation)
        for field in get_flat_params(route.dependant)
        if not isinstance(field.field_info, (Cookie, Header, Path))
    }


def _is_list(annotation: object) -> bool:
    return get_origin(annotation) is list or any(map(_is_list, get_args(annotation)))
