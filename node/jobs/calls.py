"""The declaration of the daemon call that starts a job."""

from collections.abc import Mapping
from types import new_class
from typing import Annotated, Final, NotRequired, TypedDict

from node.control.declaration import DaemonCall
from node.jobs.options import JOB_OPTIONS


class _FixedArguments(TypedDict):
    """The arguments of `start_job` that are not options of a command."""

    command: Annotated[str, "`record`, `share` or `connect`."]
    area: NotRequired[
        Annotated[str, "`screen` (the default), `monitor`, `window`, or for `share` also `fresh` and `isolated`."]
    ]
    area_name: NotRequired[Annotated[str, "The monitor's name or number, or the window's title."]]
    control: NotRequired[Annotated[bool, "For `share`: allow keyboard and mouse from the start."]]
    admit: NotRequired[Annotated[str, "For `share`: `ask` makes each guest wait for admission (default: `auto`)."]]
    invitation: NotRequired[Annotated[str, "For `connect`: the link or invitation."]]
    label: NotRequired[Annotated[str, "For `record` and `share`: the label of the new session."]]
    copy_link: NotRequired[Annotated[bool, "For `share`: put the link on the clipboard, and say so on the indicator."]]


def _arguments_type() -> type[Mapping[str, object]]:
    """Return a TypedDict with the fixed arguments, and an optional one for each declared option."""
    options = {
        option.name: Annotated[bool if option.is_switch else str, option.description]
        for option in JOB_OPTIONS
        if option.description
    }
    body = {"__annotations__": options, "__module__": __name__, "__doc__": "The arguments of `start_job`."}
    return new_class("StartJobArguments", (_FixedArguments,), {"total": False}, lambda names: names.update(body))


class StartJobResult(TypedDict):
    """The result of `start_job`."""

    job: Annotated[str, "The name of the job's directory in `HOME/jobs`."]


START_JOB: Final = DaemonCall(
    "start_job",
    _arguments_type(),
    StartJobResult,
    "Start `record`, `share` or `connect` with the daemon's keys, for the web UI.",
    details="The command uses the daemon's display, and continues if the daemon stops.",
    early=True,
)
