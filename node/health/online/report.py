"""The outcome of the online check, and the report that is safe to send.

A message can quote an address, a path or a server's words, so the report has no field for text. Each value is a number,
a flag, a version or a name from a list in the source.
"""

import json
import platform
import re
from dataclasses import asdict, dataclass, field
from enum import StrEnum, auto
from importlib.metadata import version
from typing import Final

from node.alerts.findings import Finding
from node.home.settings import Config
from node.tron.nodes.requirements import REQUIREMENTS

GOOD_ROUND_TRIP_MS: Final = 816
"""The 95th percentile of the circuits on which a key took about half a second (docs/internals/measurements.md)."""
GOOD_KBIT_PER_S: Final = 1_000
"""The slowest line that was measured there. Scrolling text needs 880 kbit/s."""


class CheckStep(StrEnum):
    """One thing that the check tries."""

    RECORDING = auto()
    TOR = auto()
    PUBLISH = auto()
    DIAL = auto()
    ROUND_TRIP = auto()
    THROUGHPUT = auto()
    TIMESTAMPS = auto()
    BUCKET = auto()
    WEBHOOK = auto()
    UPDATES = auto()
    TRON = auto()


class Sharing(StrEnum):
    """How a shared desktop will feel."""

    GOOD = auto()
    SLOW = auto()
    FAILS = auto()


_BLOCKED: Final = "if Tor is blocked here, set tor.bridges"
FAILURES: Final = {
    CheckStep.RECORDING: Finding("online.recording", "run `lucid-node doctor`, and check record.encoder", stops=True),
    CheckStep.TOR: Finding("online.tor", f"run `lucid-node doctor`; {_BLOCKED}, or try other bridges", stops=True),
    CheckStep.PUBLISH: Finding("online.publish", "check the clock and the connection, and try again", stops=True),
    CheckStep.DIAL: Finding("online.dial", f"check the clock, and try again; {_BLOCKED}", stops=True),
    **dict.fromkeys(
        (CheckStep.ROUND_TRIP, CheckStep.THROUGHPUT),
        Finding("online.interrupted", "try again, if possible on a wired connection", stops=True),
    ),
    CheckStep.TIMESTAMPS: Finding(
        "online.timestamps", "try again, then replace it in record.timestamp_authorities", stops=True
    ),
    CheckStep.BUCKET: Finding("online.bucket", "check its URL and keys, and that its provider accepts Tor", stops=True),
    CheckStep.WEBHOOK: Finding("online.webhook", "check alerts.webhook, and that its server accepts Tor", stops=True),
    CheckStep.UPDATES: Finding("online.updates", "try again later, then tell the publishers", stops=True),
    CheckStep.TRON: Finding("online.tron", "check its entry in tron.nodes", stops=True),
}
"""The finding for a step that fails, with the advice that follows the cause."""
NO_TOR: Final = Finding("online.no_tor", "then run this check again", stops=True)
NO_VIDEO: Final = Finding(
    "online.no_video", "a file was recorded instead, so video is untested; a node that only stores needs none"
)
HIGH_LATENCY: Final = Finding("online.latency", "typing will lag; pause other transfers, or try other bridges or none")
LOW_THROUGHPUT: Final = Finding(
    "online.throughput", "scrolling and video will stutter; pause other transfers, or share a smaller screen"
)
WEBHOOK_REFUSED: Final = Finding(
    "online.webhook_refused",
    "its front page responds with HTTP 403, so it may block Tor: run `lucid-node alerts test` to find out",
)
_CODES: Final = frozenset(
    {finding.code for finding in (*FAILURES.values(), NO_TOR, NO_VIDEO, HIGH_LATENCY, LOW_THROUGHPUT, WEBHOOK_REFUSED)}
    | {f"tron.{requirement}" for requirement in REQUIREMENTS}
)
_SHARING_STEPS: Final = (
    CheckStep.RECORDING,
    CheckStep.TOR,
    CheckStep.PUBLISH,
    CheckStep.DIAL,
    CheckStep.ROUND_TRIP,
    CheckStep.THROUGHPUT,
)
_MACHINES: Final = ("x86_64", "aarch64", "armv7l")


@dataclass(frozen=True, slots=True)
class StepResult:
    """How one step ended. It has passed if it was tried and has no findings."""

    step: CheckStep
    host: str = ""
    """The server, if the step is about an outside service."""
    ms: int | None = None
    """How long it took. None if it was not tried, because a step that it needs has failed."""
    findings: tuple[Finding, ...] = ()
    timed_out: bool = False
    socks_reply: int | None = None
    """tor's code for a dial that failed (node/tor/socks)."""

    @property
    def has_failed(self) -> bool:
        """Whether it was not tried, or a finding is more than a warning."""
        return self.ms is None or any(finding.stops for finding in self.findings)


@dataclass(frozen=True, slots=True)
class OnlineResult:
    """The steps that have ended, and what they measured."""

    config: Config = field(repr=False)
    is_private_network: bool
    steps: tuple[StepResult, ...] = ()
    tor_version: str = ""
    tor_progress: int = 0
    round_trip_ms: int | None = None
    kbit_per_s: int | None = None

    @property
    def ok(self) -> bool:
        """Whether every step was tried, and none has failed."""
        return not any(step.has_failed for step in self.steps)

    @property
    def has_failed_service(self) -> bool:
        """Whether an outside service has failed, which the verdict on sharing does not show."""
        return any(step.has_failed for step in self.steps if step.step not in _SHARING_STEPS)

    @property
    def sharing(self) -> Sharing:
        """The verdict on sharing, which needs no outside service."""
        needed = [step for step in self.steps if step.step in _SHARING_STEPS]
        if any(step.has_failed for step in needed):
            return Sharing.FAILS
        is_slow = any(step.findings for step in needed if step.step in {CheckStep.ROUND_TRIP, CheckStep.THROUGHPUT})
        return Sharing.SLOW if is_slow else Sharing.GOOD


@dataclass(frozen=True, slots=True)
class ReportedStep:
    """A step, without its server and its messages."""

    step: CheckStep
    ms: int | None
    codes: tuple[str, ...]
    timed_out: bool
    socks_reply: int | None


@dataclass(frozen=True, slots=True)
class OnlineReport:
    """Everything that the report contains. docs/reference/doctor.md lists the fields."""

    format: int
    lucid_version: str | None
    python_version: str | None
    tor_version: str | None
    machine: str | None
    managed_tor: bool
    bridges: bool
    proxy: bool
    private_network: bool
    tor_progress: int
    round_trip_ms: int | None
    kbit_per_s: int | None
    sharing: Sharing
    steps: tuple[ReportedStep, ...]

    def encode(self) -> bytes:
        """Return the report as a JSON file."""
        return f"{json.dumps(asdict(self), indent=2)}\n".encode()


def report_of(result: OnlineResult) -> OnlineReport:
    """Return the part of a result that identifies nobody."""
    return OnlineReport(
        format=1,
        lucid_version=_version_number(version("lucid-node")),
        python_version=_version_number(platform.python_version()),
        tor_version=_version_number(result.tor_version),
        machine=platform.machine() if platform.machine() in _MACHINES else None,
        managed_tor=result.config.tor_mode == "managed",
        bridges=bool(result.config.tor_bridges),
        proxy=bool(result.config.tor_proxy),
        private_network=result.is_private_network,
        tor_progress=result.tor_progress,
        round_trip_ms=result.round_trip_ms,
        kbit_per_s=result.kbit_per_s,
        sharing=result.sharing,
        steps=tuple(
            ReportedStep(
                step.step,
                step.ms,
                tuple(finding.code for finding in step.findings if finding.code in _CODES),
                step.timed_out,
                step.socks_reply,
            )
            for step in result.steps
        ),
    )


def _version_number(text: str) -> str | None:
    """Drop what follows the digits, since a local build may be named after its owner."""
    match = re.match(r"\d{1,2}(?:\.\d{1,3}){1,3}", text, re.ASCII)
    return match[0] if match else None
