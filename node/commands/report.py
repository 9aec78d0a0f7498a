"""report: what the node did in the last days, in words."""

import argparse
import time

from consensus.ids import Millis
from node.alerts.weekly_report import report as written
from node.config import Home
from node.console import Console, counted
from node.exits import DONE
from node.health.report_data import week_of


def report(args: argparse.Namespace, home: Home, console: Console) -> int:
    """`lucid-node report`."""
    home.check()
    text = written(week_of(home, Millis(time.time_ns() // 1_000_000), args.days))
    console.say(text or f"Nothing was recorded, kept or told in the last {counted(args.days, 'day')}.")
    console.result({"report": text})
    return DONE
