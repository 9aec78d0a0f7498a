"""`doctor --online`: ask, show the progress of the online check, and write its report."""

import time
from dataclasses import asdict
from typing import Final

import trio

from node.commands.getting_started.finding_output import finding_to_json, print_finding
from node.exits import DONE, NO
from node.files.output_files import output
from node.health.online.check import OnlineObserver, OnlinePlan, check_online, plan_online_check
from node.health.online.report import CheckStep, OnlineResult, Sharing, report_of
from node.home.data_directory import Home
from node.text.console import Console

_STEPS: Final = {
    # The name of each step, what it does, and what passing means.
    CheckStep.RECORDING: (
        "recording",
        "recording a test picture",
        "one second of a test picture was recorded and verified",
    ),
    CheckStep.TOR: ("tor", "connecting to the Tor network", "connected in {seconds} s"),
    CheckStep.PUBLISH: ("onion address", "publishing a temporary address", "published in {seconds} s"),
    CheckStep.DIAL: ("connection", "connecting to that address", "reached that address in {seconds} s"),
    CheckStep.ROUND_TRIP: ("round trip", "measuring the round trip", "{round_trip_ms} ms"),
    CheckStep.THROUGHPUT: ("throughput", "measuring the throughput", "{mbit_per_s:.1f} Mbit/s"),
    CheckStep.TIMESTAMPS: ("timestamps", "a timestamp for random bytes", "sent a valid timestamp"),
    CheckStep.BUCKET: ("bucket", "a listing; nothing is written", "accepts your keys for a listing"),
    CheckStep.WEBHOOK: ("webhook", "its front page; no alert is sent", "responds; no alert was sent"),
    CheckStep.UPDATES: ("updates", "the list of releases", "sent a valid list of releases"),
    CheckStep.TRON: ("TRON node", "queries; no transaction is sent", "meets the requirements"),
}
_VERDICTS: Final = {
    Sharing.GOOD: "Sharing should feel good: the connection is fast enough for typing and scrolling.",
    Sharing.SLOW: "Sharing will work, but feel slow. Circuits differ, so another try may be faster.",
    Sharing.FAILS: "Sharing will not work until the first failure above is fixed.",
}


def doctor_online(home: Home, console: Console, out: str | None, *, yes: bool) -> int:
    """Run the check if the user agrees. Exit with 1 if a step fails; a slow connection is only a warning."""
    plan = plan_online_check(home)
    file = time.strftime("lucid-check-%Y%m%d-%H%M%S.json", time.gmtime()) if out is None else out
    if not home.path.exists():
        console.warn(f"{home.path} does not exist, so no bridges or proxy are used")
    # With --json, nothing else would say whom --yes agrees to.
    (console.warn if console.as_json else console.say)(*_announce(plan))
    if not console.confirm("Start the check?", "nobody was contacted", yes=yes):
        return NO
    with output(file) as report_file:
        result = trio.run(check_online, home, plan, _Printer(console, plan))
        report_file.write((report := report_of(result)).encode())
    console.say(_VERDICTS[result.sharing])
    if result.has_failed_service:
        console.say("Not all of your outside services work: see above.")
    console.say(f"The report in {file} is safe to send: it has no address, name or path.")
    findings = [
        finding_to_json(step.step, finding) | {"host": step.host} for step in result.steps for finding in step.findings
    ]
    console.result({"ok": result.ok, "findings": findings, "report": asdict(report), "report_file": file})
    console.logged_outcome = "failed"
    return DONE if result.ok else NO


def _announce(plan: OnlinePlan) -> list[str]:
    config = plan.config
    network = "the private Tor network in your torrc" if plan.is_private_network else "the public Tor network"
    ways = {
        "your bridges": config.tor_bridges,
        "your proxy": config.tor_proxy,
        "this machine's own tor": config.tor_mode != "managed",
    }
    route = " and ".join(way for way, is_used in ways.items() if is_used)
    return [
        "This check takes about two minutes. It will contact:",
        f"  {network}, {f'through {route}' if route else 'directly, so your provider can see that you use Tor'}",
        *(
            f"  {service.host} ({_STEPS[service.step][0]}), {'through Tor' if service.needs_tor else 'on this machine'}"
            f", for {_STEPS[service.step][1]}"
            for service in plan.services
        ),
    ]


class _Printer(OnlineObserver):
    """Prints a line for each step that ends, and shows the running one on a terminal."""

    def __init__(self, console: Console, plan: OnlinePlan) -> None:
        self._console = console
        self._line = console.progress("check")
        self._service_steps = {service.step for service in plan.services}

    def on_progress(self, step: CheckStep, detail: str = "") -> None:
        doing = "trying your outside services" if step in self._service_steps else _STEPS[step][1]
        self._line.show(f"  ...   {detail or doing}")

    def on_result(self, result: OnlineResult) -> None:
        self._line.end()
        ended = result.steps[-1]
        title, _, passed = _STEPS[ended.step]
        name = f"{title} {ended.host}".rstrip()
        for finding in ended.findings:
            print_finding(self._console, name, finding, finding.message)
        if ended.ms is None:
            self._console.say(f"  skip  {name}: not tried, because of the failure above")
        elif not ended.findings:
            figures = {"round_trip_ms": result.round_trip_ms, "mbit_per_s": (result.kbit_per_s or 0) / 1000}
            self._console.say(f"  ok    {name}: {passed.format(seconds=f'{ended.ms / 1000:.1f}', **figures)}")
