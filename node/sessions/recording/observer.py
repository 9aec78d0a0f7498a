"""What the caller of `record` learns during a recording, and after it."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING

from consensus.ids import SessionId
from node.sessions.recording.recorder import Recorder, RecordingInput, RecordingStats
from node.sessions.recording.recovery import Cleanup
from pipeline.proofs.manifest import Manifest

if TYPE_CHECKING:
    from node.sessions.timestamps.stamper import StampingResult


@dataclass(frozen=True, slots=True)
class RecordResult:
    """A sealed session."""

    manifest: Manifest
    stats: RecordingStats
    signer: bytes
    """The public key of the node's identity."""
    timestamps: "StampingResult | None" = None
    """None if timestamps are off."""

    @property
    def session(self) -> SessionId:
        """The session's ID."""
        return self.manifest.session

    @property
    def complete(self) -> bool:
        """False if the recording ended early, for the reason in the manifest. The sealed part can still be verified."""
        return self.manifest.complete

    @property
    def reason(self) -> str:
        """Why the session ended, with the detail that the manifest leaves out."""
        return self.manifest.reason if self.complete else self.stats.failure or self.manifest.reason


class RecordObserver:
    """An observer that ignores everything. Override the methods that you need; they are listed in their order."""

    def warn(self, message: str) -> None:
        """Receive a problem that does not end the recording."""

    def on_low_space(self, message: str) -> None:
        """Receive a warning that the disk or the quota will soon be full. By default it goes to `warn`."""
        self.warn(message)

    def on_closed(self, manifest: Manifest) -> None:
        """Receive an earlier session that was interrupted, and has now been closed."""

    def on_cleanup(self, cleanup: Cleanup) -> None:
        """Receive the changes made before the recording. A running daemon makes them itself."""

    @asynccontextmanager
    async def while_recording(self, recorder: Recorder, source: RecordingInput) -> AsyncIterator[None]:  # noqa: ARG002
        """Enclose the recording. Cancelling it leaves the unsealed data in the journals, for `recover`."""
        yield

    def on_start(self, session: SessionId) -> None:
        """Receive the session's ID, once its opening is stored."""

    def on_sealed(self, result: RecordResult) -> None:
        """Receive the result before the wait for the last timestamps."""

    @asynccontextmanager
    async def while_stamping(self) -> AsyncIterator[None]:
        """Enclose the wait for the last timestamps. Cancelling it leaves them for later."""
        yield
