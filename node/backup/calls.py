"""The declaration of the daemon call that starts backups."""

from typing import Annotated, Final, NotRequired, TypedDict

from node.control.declaration import DaemonCall, NoFields


class BackupsArguments(TypedDict):
    """The arguments of `backups`."""

    do: NotRequired[
        Annotated[
            str | None,
            "`backup`, `drill` for a restore test of a sample, `full_drill` for one of everything, or `erase` to "
            "remove deleted sessions from all destinations and wait for the result. Omit it to only report the job.",
        ]
    ]


class ErasureRow(TypedDict):
    """What remains of the deleted sessions at one destination."""

    place: Annotated[str, "The destination."]
    label: NotRequired[Annotated[str, "The same, with its name if it has been given one or shares its path."]]
    remaining: Annotated[list[str], "The deleted sessions that it may still hold."]
    reason: Annotated[str, "Why they remain."]
    until: Annotated[str, "The event that removes them."]
    unsearched: NotRequired[Annotated[list[str], "The places on its disk that could not be searched for fragments."]]


class BackupsResult(TypedDict):
    """The result of `backups`."""

    doing: Annotated[str | None, "The job that is running or queued."]
    progress: NotRequired[Annotated[list[int], "How much of that job is done, and its total, once that is known."]]
    test_error: NotRequired[Annotated[str, "Why the last requested restore test could not run."]]
    is_reading_back: NotRequired[Annotated[bool, "Present while the daily check is running."]]
    erasures: NotRequired[Annotated[list[ErasureRow], "The result of `erase`."]]


BACKUPS: Final = DaemonCall(
    "backups",
    BackupsArguments,
    BackupsResult,
    "Queue a backup or a restore test.",
    details="Apart from `erase`, only available if a backup destination is configured.",
)


class ImportRecordsResult(TypedDict):
    """The result of `import_records`."""

    added: Annotated[list[str], "The sessions that are new here."]
    deleted: Annotated[list[str], "The sessions to which a deletion in the backup was applied."]


IMPORT_RECORDS: Final = DaemonCall(
    "import_records",
    NoFields,
    ImportRecordsResult,
    "Store the records of sessions from a backup, for `lucid-node backup add-sessions`.",
    file="the records",
)
