"""Enclosures with a display, and a shell in them."""

import subprocess
from contextlib import asynccontextmanager, contextmanager

from node.sharing.host.observer import ShareObserver
from node.virtual_desktops.sandbox.contents import WITH_OWNERS_FILES
from node.virtual_desktops.sandbox.enclosure import open_enclosure
from node.virtual_desktops.sandbox.mounts import SandboxPlan, private_paths
from node.virtual_desktops.x_server import virtual_display


class Owner(ShareObserver):
    """Keeps what the owner is told."""

    def __init__(self):
        self.said, self.warnings = [], []
        self.say, self.warn = self.said.append, self.warnings.append


@asynccontextmanager
async def enclosed_display(plan, warn=print):
    async with open_enclosure(plan, warn) as enclosure, virtual_display(640, 400, enclosure=enclosure) as display:
        yield display, enclosure


def display_with_owners_files(data):
    return enclosed_display(SandboxPlan(WITH_OWNERS_FILES, private_paths(data)))


@contextmanager
def shell_in(enclosure, prefix=()):
    """Yield a function that runs a line in one shell among an enclosure's programs, and returns its output."""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    with subprocess.Popen([*prefix, *enclosure.program_command(), "bash"], text=True, **pipes) as shell:

        def run(line):
            print(f"echo $({{ {line}; }} 2>&1 </dev/null)", file=shell.stdin, flush=True)
            return shell.stdout.readline().strip()

        yield run
