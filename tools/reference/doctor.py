"""The generator of docs/reference/doctor.md. The findings are explained in node/alerts/advice.py."""

from typing import Final

from node.alerts.advice import BY_SUBJECT, Advice, released_code
from node.manual.sections import section_of_finding
from tools.reference._markdown import page, table

INTRODUCTION: Final = """
`lucid-node doctor` checks the machine and the data directory, and prints a fix for each problem. It queries the daemon,
tor's control port and the kernel. Two checks go through Tor, unless you pass `--offline`: that of your
[TRON nodes](payouts.md#check-your-nodes), and that of the address for [unattended access](access.md). It does
not show that the Tor network can be reached: [the online check](#the-online-check) does.

Each finding is printed with the meaning and the remedy below, which the web UI and notifications use too. Its details
follow on the next line. They name the file, disk or member, and the command that fixes it from a terminal.

A finding marked FAIL stops the node or one of its features, and the command exits with 1. With only warnings it exits
with 0. Without a network, the findings about tor are only warnings. So is `home.unmounted` if a data directory exists
under the empty mount point. Findings that put data at risk count as the worst on the home page and in `status`.

Only the running node's health check reports `chain.stalled`, `hold.room`, `node.absent`, `replicas.owed`,
`replicas.uncredited` and most findings about payouts, as alerts. Each code below leads to the section that solves it.

With `--json`, each entry of `findings` has these fields:

| field | content |
| --- | --- |
| `code` | the finding's code, which stays the same in later releases |
| `check` | the name of the check that reported it |
| `stops`, `at_risk` | whether it is marked FAIL, and whether data is at risk |
| `sentence`, `remedy` | its meaning and its remedy, whose wording may change |
| `mend` | the details |
| `page` | the path of the page of the web UI that helps, or `/` |
| `manual` | the section of this manual that solves it, which `lucid-node open --manual CODE` shows |
| `destination` | the name of the backup destination if it concerns only one, or null |
"""
ONLINE: Final = """
`lucid-node doctor --online`, or **Settings > Connection test** in the web UI, lists whom it will contact and asks
first. In a script, agree with `--yes`. It works before `init`, and with or without a running node. It starts a tor of
its own, with your bridges and proxy, or uses the system's. With `tor.mode = "external"` it cannot publish an address,
so only the recording and the outside services can pass. A data directory that you name must exist, because the check
would otherwise run without your bridges. The service cannot test video, and with only Unix sockets it cannot run the
check at all; use the command instead.

| Step | What it does | Timeout |
| --- | --- | --- |
| `recording` | Records a second of a test picture on a virtual display, with temporary keys, and verifies it. | 60 s |
| `tor` | Connects to the Tor network. | 120 s; 300 s with bridges |
| `publish` | Publishes a temporary onion address. | 120 s |
| `dial` | Connects to it on three circuits. | 120 s |
| `round_trip` | Takes the median of five echoes on the fastest circuit. | 60 s |
| `throughput` | Downloads 2 MB on that circuit, for at most 15 s. | 60 s |
| `timestamps` | Has each authority stamp random bytes, if `record.timestamps` is `"on"`. | 60 s |
| `bucket` | Lists each bucket for backups or chunks. It does not show that writing is allowed. | 60 s |
| `webhook` | Sends `HEAD /` to the server. The webhook's own path is not requested. | 60 s |
| `updates` | Downloads and verifies the list of releases. | 60 s |
| `tron` | Checks each node against [the requirements](payouts.md#check-your-nodes). | 100 s |

The outside services are tried together. Sharing counts as good up to a round trip of 816 ms and from 1 Mbit/s, because
a key took about half a second under [those conditions](../internals/measurements.md#several-circuits). Your own line
carries both ends of the test, and a guest's line is not measured.

The command writes the report to `lucid-check-DATE-TIME.json`, or to the file in `--out`. With `--json` it prints `ok`,
`findings`, `report` and `report_file`. Send only the report, because the findings name servers and paths. It has these
fields and no others:
"""
REPORT_FIELDS: Final = (
    ("`format`", "1"),
    ("`lucid_version`, `python_version`, `tor_version`", "version numbers, without any suffix"),
    ("`machine`", "`x86_64`, `aarch64`, `armv7l` or null"),
    ("`managed_tor`, `bridges`, `proxy`, `private_network`", "whether each is used"),
    ("`tor_progress`", "how far tor got in connecting, in percent"),
    ("`round_trip_ms`, `kbit_per_s`", "the measurements, or null"),
    ("`sharing`", "`good`, `slow` or `fails`"),
    ("`steps.step`, `steps.ms`", "each step and its duration, which is null if it was not tried"),
    ("`steps.codes`", "the codes of its findings"),
    ("`steps.timed_out`, `steps.socks_reply`", "whether it timed out, and tor's number for a connection that failed"),
)


def _row(code: str, advice: Advice) -> tuple[str, ...]:
    name = f"`{code}`" if released_code(code) == code else f"`{code}` (`{released_code(code)}` in JSON)"
    name = f"[{name}](../{section_of_finding(code)})"
    severity = ("FAIL" if advice.stops else "warn") + (", data at risk" if advice.at_risk else "")
    return name, severity, advice.sentence, advice.remedy, "" if advice.page == "/" else f"`{advice.page}`"


def pages() -> dict[str, str]:
    blocks = [INTRODUCTION]
    for subject, group in BY_SUBJECT.items():
        rows = [_row(code, advice) for code, advice in group.items()]
        blocks += [f"## {subject}", table(("code", "severity", "meaning", "remedy", "page"), rows)]
    blocks += ["## The online check", ONLINE, table(("field", "content"), REPORT_FIELDS)]
    return {"docs/reference/doctor.md": page("Findings of `doctor`", "tools/reference/doctor.py", blocks)}
