"""The entry point of `lucid-node` and `python -m node`."""

import signal
import sys


def main() -> int:
    """Import the command line and run it. During the import there is nothing to clean up, so Ctrl-C exits silently."""
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    from node.net.leaks import forbid_leaks

    forbid_leaks()
    from node import cli

    return cli.main()


if __name__ == "__main__":
    sys.exit(main())
