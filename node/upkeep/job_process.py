"""Running a job in a child process, which sends its progress and last its outcome."""

from collections.abc import Callable
from contextlib import ExitStack

from node.home.data_directory import Home
from node.upkeep.declaration import UpkeepJob, UpkeepOutcome
from node.wallet.child_keys import offer_keys
from node.wallet.vault import Secrets
from pipeline.child_channel import connected_child
from pipeline.child_messages import ChildProgress
from pipeline.programs import python_command

Progress = Callable[[int, int], None]


async def run_in_child(
    program: str, home: Home, job: UpkeepJob, secrets: Secrets | None, progress: Progress
) -> UpkeepOutcome:
    """Run a job to its end. Cancelling kills the process, which every job survives. Raises OSError."""
    outcome = None
    with ExitStack() as stack:
        keys = [] if secrets is None else [stack.enter_context(offer_keys(secrets))]
        command = python_command(program, home.path, job.name, *keys)
        async with connected_child(command, pass_fds=keys) as (running, channel):
            while message := await channel.receive(ChildProgress, UpkeepOutcome):
                if isinstance(message, ChildProgress):
                    progress(*message)
                elif isinstance(message, UpkeepOutcome):
                    outcome = message
            status = await running.wait()
    return outcome or UpkeepOutcome(f"its process exited with status {status}: see the log of the service")
