"""The `metrics` command: the running daemon's metrics for monitoring systems."""

import argparse
from dataclasses import replace

from node.alerts.state import load_health_state
from node.commands.options import CommandParser, not_logged
from node.control.client import ask
from node.exits import DONE
from node.health.calls import STATUS
from node.health.metrics import format_metrics, protection_figures
from node.health.status import protection_status
from node.home.data_directory import Home
from node.text.console import Console


def metrics(_args: argparse.Namespace, home: Home, console: Console) -> int:
    """Print the values of `status` in Prometheus text format."""
    home.check()
    status = ask(home.path, STATUS)
    last = load_health_state(home)
    figures = {**last.figures, **protection_figures(protection_status(home)["protection"])}
    text = format_metrics(status, replace(last, figures=figures))
    console.print_document(text)
    console.result({"metrics": text})
    return DONE


def define_metrics(parser: CommandParser) -> None:
    """Define `lucid-node metrics`."""
    parser.describe(
        not_logged(metrics),
        "The running node also serves them on its control socket: "
        "`curl --unix-socket ~/.lucid/control http://lucid/metrics`.",
        examples=["lucid-node metrics"],
    )
