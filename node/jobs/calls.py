"""The declaration of the daemon call that starts a job."""

from typing import Annotated, Final, NotRequired, TypedDict

from node.control.declaration import DaemonCall


class StartJobArguments(TypedDict):
    """The arguments of `start_job`."""

    command: Annotated[str, "`record`, `share` or `connect`."]
    area: NotRequired[Annotated[str, "`screen` (the default), `monitor`, `window`, or for `share` also `fresh`."]]
    area_name: NotRequired[Annotated[str, "The monitor's name or number, or the window's title."]]
    sound: NotRequired[Annotated[str, "The value of `--sound`."]]
    duration: NotRequired[Annotated[str, "The value of `--duration`."]]
    audit_programs: NotRequired[Annotated[bool, "Record which programs are started."]]
    audit_files: NotRequired[Annotated[bool, "For a fresh desktop: record which files are opened."]]
    link: NotRequired[Annotated[bool, "For `share`: admit guests by link instead of by invitation."]]
    control: NotRequired[Annotated[bool, "For `share`: allow keyboard and mouse from the start."]]
    policy: NotRequired[Annotated[str, "For `share`: the path of a policy file."]]
    invitation: NotRequired[Annotated[str, "For `connect`: the link or invitation."]]
    name: NotRequired[Annotated[str, "For `connect`: the name that the owner sees."]]


class StartJobResult(TypedDict):
    """The result of `start_job`."""

    job: Annotated[str, "The name of the job's directory in `HOME/jobs`."]


START_JOB: Final = DaemonCall(
    "start_job",
    StartJobArguments,
    StartJobResult,
    "Start `record`, `share` or `connect` with the daemon's keys, for the web UI.",
    details="The command uses the daemon's display, and continues if the daemon stops.",
    early=True,
)
