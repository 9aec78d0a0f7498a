"""The `alerts` commands: show active and recent alerts, and test their delivery."""

import argparse
from contextlib import ExitStack
from functools import partial
from typing import Final

from node.alerts import StoredAlert, load_alerts
from node.alerts.channels import alert_to_json, channels_of, send_test_alert
from node.alerts.state import load_health_state
from node.commands.options import CommandParser, logged, not_logged
from node.exits import DONE, UNAVAILABLE, UsageError
from node.health.metrics import alerting_rules
from node.health.status import status_of
from node.home.data_directory import Home
from node.text.console import Console, format_time
from node.transport.setup import exit_socks_endpoint, open_exit_socks
from node.wallet.passphrases import public_node_id

SHOWN: Final = 10


def alerts(_args: argparse.Namespace, home: Home, console: Console) -> int:
    """Print the active alerts and the most recent notifications."""
    home.check()
    last = load_health_state(home)
    history = load_alerts(home)
    for name, one in last.firing.items():
        console.say(f"since {format_time(one.since)}  {name}: {one.says}")
    if not last.firing:
        console.say(
            "No alerts are active."
            if last.looked
            else "No health check has run yet. A running node checks itself every five minutes."
        )
    if last.looked:
        console.say(
            f"Last checked at {format_time(last.looked)}. A running node checks itself every five minutes; "
            "`lucid-node doctor` checks now."
        )
    if history:
        console.say("", "Recent alerts:")
    for line in map(_line, history[-SHOWN:]):
        console.say(line)
    config = home.config()
    channels = channels_of(config, partial(exit_socks_endpoint, home, config))
    if not channels:
        where = "appear only on this machine's desktop" if config.alerts_desktop else "are not delivered anywhere"
        console.say("", f"Alerts {where}: set a file or a webhook under [alerts] in config.toml.")
    firing = [{"alert": name, "since": one.since, "says": one.says} for name, one in last.firing.items()]
    listed = [{**alert_to_json(one.alert, ""), "told": one.told or None, "taken": one.taken} for one in history]
    for row in listed:
        del row["node"]
    console.result({"looked": last.looked or None, "firing": firing, "told": listed, "channels": [*channels]})
    return DONE


def test(_args: argparse.Namespace, home: Home, console: Console) -> int:
    """Send a test alert to every channel. Exit with 3 if a delivery fails."""
    home.check()
    config = home.config()
    tor, progress = ExitStack(), console.progress("tor")
    channels = channels_of(config, lambda: tor.enter_context(open_exit_socks(home, config, progress.show)))
    status = status_of(home)
    node = status["node"] if status["running"] else (public_node_id(home) or b"").hex()
    with tor:
        came = send_test_alert(channels, node, on_desktop=config.alerts_desktop)
    progress.end()
    if not came:
        raise UsageError(
            "no alert channel is configured, and no desktop shows alerts: "
            f"set a file or a webhook under [alerts] in {home.settings}"
        )
    for name, outcome in came.items():
        console.say(f"{name}: {'delivered to ' if outcome['taken'] else 'NOT DELIVERED, '}{outcome['says']}")
    console.result({"channels": came})
    return DONE if all(one["taken"] for one in came.values()) else UNAVAILABLE


def rules(_args: argparse.Namespace, _home: Home, console: Console) -> int:
    """Print the Prometheus alerting rules."""
    text = alerting_rules()
    console.print_document(text)
    console.result({"rules": text})
    return DONE


def _line(one: StoredAlert) -> str:
    alert = one.alert
    waits = "" if one.told else "  (pending)"
    return f"  {format_time(alert.until or alert.since)}  {alert.alert}, {alert.severity}{waits}: {alert.says}"


def define_alerts(parser: CommandParser) -> None:
    """Define `lucid-node alerts`."""
    parser.describe(
        not_logged(alerts),
        "A running node checks its health every five minutes. It shows alerts on the desktop, and sends them to the "
        "file and the webhook that are set under [alerts] in config.toml.",
        examples=["lucid-node alerts"],
    )
    parser.add_command("test", "send a test alert to the desktop and the configured file and webhook", _define_test)
    parser.add_command("rules", "print the alerts as Prometheus alerting rules", _define_rules)


def _define_test(parser: CommandParser) -> None:
    parser.describe(logged(test), "Exits with 3 if a delivery fails.", examples=["lucid-node alerts test"])


def _define_rules(parser: CommandParser) -> None:
    parser.describe(not_logged(rules), examples=["lucid-node alerts rules"])
