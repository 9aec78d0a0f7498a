"""The query parameters with which the API's routes select sessions."""

from typing import Annotated, Final, Literal

from fastapi import Query

_DATES: Final = "Give a day in the node's time zone, as `2026-12-31`, or a time, as `2026-12-31T14:30:00+01:00`."
_LocalState = Literal["open", "sealed", "incomplete", "replicated", "deleted"]

From = Annotated[str, Query(alias="from", description=f"Running at this time or later. {_DATES}")]
To = Annotated[str, Query(alias="to", description="Running at this time or earlier.")]
States = Annotated[list[_LocalState], Query(default_factory=list, description="In one of these states.")]
Held = Annotated[bool, Query(description="List only the sessions on legal hold.")]
Recorders = Annotated[
    list[str], Query(default_factory=list, description="Recorded by one of these workstations: a name or an ID prefix.")
]
Guest = Annotated[str, Query(description="Visited by a guest with these whole words in their name, or this ID prefix.")]
