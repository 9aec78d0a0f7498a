"""The declaration of the daemon call that starts backups."""

from typing import Annotated, Final, NotRequired, TypedDict

from node.control.declaration import DaemonCall


class BackupsArguments(TypedDict):
    """The arguments of `backups`."""

    do: NotRequired[
        Annotated[str | None, "`backup`, or `drill` for a restore test. Omit it to only report the running job."]
    ]


class BackupsResult(TypedDict):
    """The result of `backups`."""

    doing: Annotated[str | None, "The job that is running."]


BACKUPS: Final = DaemonCall(
    "backups",
    BackupsArguments,
    BackupsResult,
    "Queue a backup or a restore test.",
    details="Only available if a backup destination is configured.",
)
