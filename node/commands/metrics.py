"""metrics: the running daemon's figures for programs that watch it."""

import argparse

from node.alerts.state import watched
from node.config import Home
from node.console import Console
from node.control.client import ask
from node.exits import DONE
from node.health.metrics import exposition


def metrics(_args: argparse.Namespace, home: Home, console: Console) -> int:
    """`lucid-node metrics`: the figures of `status` as Prometheus reads them."""
    home.check()
    text = exposition(ask(home.path, "status"), watched(home))
    console.say(text.rstrip("\n"))
    console.result({"metrics": text})
    return DONE
