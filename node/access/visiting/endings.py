"""What a device's guest is told when the visit ends for a reason that the shared desktop does not know."""

from typing import Final

STOPPING: Final = "the machine or its access service is shutting down or restarting: sign in again later"
INTERRUPTED: Final = "the machine's access service or the recorder was stopped: sign in again"
DECLINED: Final = "you have left without agreeing to the recording: sign in again"
RESCUE_OVER: Final = "the time for a rescue visit is over: sign in again"
UNANSWERED: Final = "the recording notice or your request for admission was not answered in time: sign in again"
