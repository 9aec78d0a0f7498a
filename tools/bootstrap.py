"""The entry from `./lucid` into Python, once the shell has found an interpreter."""

import signal
import sys
from collections.abc import Sequence
from pathlib import Path


def main(arguments: Sequence[str]) -> None:
    """Run the step that the first argument names."""
    signal.signal(signal.SIGINT, signal.SIG_DFL)  # Ctrl-C ends a step without a traceback
    from tools import environment, extras, installation, script, tasks

    try:
        match arguments:
            case ["is-ready", kind]:
                sys.exit(0 if environment.is_ready(kind) else script.UNAVAILABLE)
            case ["environment", kind, base]:
                with environment.exclusively():
                    environment.create_environment(kind, base)
            case ["extras", *parts]:
                with environment.exclusively():
                    for part in parts:
                        extras.install_extra(part)
            case ["install", user, directory]:
                installation.install(directory, is_root=user == "0")
            case ["uninstall", user, directory, packages]:
                installation.uninstall(directory, packages, is_root=user == "0")
            case [task, *rest]:
                tasks.TASKS[task](rest)
    except OSError as error:
        script.fail(script.UNAVAILABLE, f"{error.filename}: {error.strerror}: check its owner and the free disk space")


if __name__ == "__main__":
    sys.path.insert(0, str(Path(__file__).parent.parent))  # `python -I` does not add it
    main(sys.argv[1:])
