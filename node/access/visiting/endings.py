"""What a device's guest is told when the visit ends for a reason that the shared desktop does not know."""

from typing import Final

from node.access.devices import AccessDevice
from node.exits import CommandError, ErrorId
from pipeline.proofs.manifest import public_reason
from pipeline.stores import FULL

STOPPING: Final = "the machine or its access service is shutting down or restarting: sign in again later"
SAVE_NOW: Final = "Save your work now: the machine or its access service is stopping. The application closes in {}."
INTERRUPTED: Final = "the machine's access service or the recorder was stopped: sign in again"
DECLINED: Final = "you have left without agreeing to the recording: sign in again"
RESCUE_OVER: Final = "the time for a rescue visit is over: sign in again"
UNANSWERED: Final = "the recording notice or your request for admission was not answered in time: sign in again"


def no_space_ending(device: AccessDevice) -> str:
    """Return what a device is told when its recording runs out of space."""
    remedy = "sign in again for a rescue visit, and free some" if device.is_owner else "tell its owner"
    return f"the machine has no space left for recordings: {remedy}"


def failure_ending(device: AccessDevice, error: CommandError | OSError) -> str:
    """Return what a device is told when its recording fails. Only an owner's learns the machine's paths."""
    is_full = error.errno in FULL if isinstance(error, OSError) else error.error_id == ErrorId.DISK_FULL
    if is_full:
        return no_space_ending(device)
    return str(error) if device.is_owner else public_reason(error)


def unrecordable_refusal(device: AccessDevice, error: CommandError | OSError) -> str:
    """Return what a device is told when its recording cannot start. For an owner's, a rescue has failed too."""
    cause = str(error) if device.is_owner else failure_ending(device, error)
    return f"the visit cannot be recorded, so nobody may come in: {cause}"
