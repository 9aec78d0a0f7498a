"""Converts the types of call declarations to the pydantic models from which FastAPI builds the OpenAPI document."""

from dataclasses import dataclass
from functools import cache
from types import GenericAlias
from typing import Annotated, Any, Final, get_args, get_origin, is_typeddict

from pydantic import BaseModel, ConfigDict, Field, GetJsonSchemaHandler, TypeAdapter, create_model

from node.control.declaration import DaemonCall
from node.control.schema import fields_of, non_null, split_metadata


class ErrorBody(BaseModel):
    """The body of every error response."""

    error: str = Field(description="The cause of the error and, where there is one, its fix.")
    error_id: str | None = Field(None, description="The stable identifier of the error, if it has one.")
    error_values: dict[str, Any] | None = Field(None, description="The values that belong to the identifier.")


ERRORS: Final = {
    400: "The arguments are invalid, or the node is not configured for this call.",
    401: "The token is missing, invalid or revoked.",
    403: "The token does not have the required scope, or the request was refused.",
    404: "No session has this ID or ID prefix.",
    429: "Too many requests or open event streams. The header `Retry-After` gives the seconds to wait.",
    503: "The daemon is not responding, or cannot do this at the moment.",
}
"""The meaning of the error statuses that the routes can return."""

_ERROR_CONTENT: Final = {"application/json": {"schema": {"$ref": f"#/components/schemas/{ErrorBody.__name__}"}}}
ERROR_RESPONSES: Final[dict[int | str, dict[str, Any]]] = {
    **{status: {"description": meaning, "content": _ERROR_CONTENT} for status, meaning in ERRORS.items()},
    # Without a default response FastAPI would declare status 422, which this API never returns.
    "default": {"description": "Any other error.", "content": _ERROR_CONTENT},
}


def arguments_model(call: DaemonCall[Any, Any]) -> type[BaseModel]:
    """Return the model that parses a call's HTTP arguments and rejects unknown ones.

    Every field is optional here, because the daemon reports missing arguments.
    """
    fields: dict[str, Any] = {}
    declared: type = call.arguments
    for field in fields_of(declared):
        if not field.socket_only:
            description = f"{'Required. ' if field.required else ''}{field.description}".strip()
            fields[field.name] = (_model_type(field.annotation) | None, Field(None, description=description or None))
    return create_model(f"{call.name}_arguments", __config__=ConfigDict(extra="forbid"), **fields)


def result_model(record: Any) -> Any:
    """Return the type that documents a result. It is never applied to a response.

    Its models are slow to build, so they are built only for the OpenAPI document.
    """
    return Annotated[Any, _ResultSchema(record)]


@dataclass(frozen=True)
class _ResultSchema:
    record: Any

    def __get_pydantic_json_schema__(self, _schema: object, handler: GetJsonSchemaHandler) -> dict[str, Any]:
        # pydantic would inline a model that is returned directly. As the item of a list it is a named component.
        listed: Any = GenericAlias(list, _record_model(self.record))
        reference: dict[str, Any] = handler(TypeAdapter(listed).core_schema)["items"]
        return reference


@cache
def _record_model(record: Any) -> type[BaseModel]:
    fields: dict[str, Any] = {}
    for field in fields_of(record):
        default = ... if field.required else None
        fields[field.name] = (_model_type(field.annotation), Field(default, description=field.description or None))
    return create_model(record.__name__, __config__=ConfigDict(defer_build=True), **fields)


def _model_type(annotation: Any) -> Any:
    """Replace the TypedDicts in a type with models. Before Python 3.12, pydantic rejects `typing.TypedDict`."""
    kind, _ = split_metadata(annotation)
    if (member := non_null(kind)) is not None:
        return _model_type(member) | None
    if is_typeddict(kind):
        return _record_model(kind)
    if (container := get_origin(kind)) is not None:
        return GenericAlias(container, tuple(_model_type(item) for item in get_args(kind)))
    return kind
