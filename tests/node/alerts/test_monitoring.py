"""Prometheus tools accept the metrics, rules and dashboard, and the rules fire and resolve with the node's alerts."""

import json
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from consensus.ids import Millis
from consensus.time_units import MINUTE_MS
from node.alerts import AlertState
from node.alerts.rules import RULES, AlertRule, HeldAlert, evaluate_rules
from node.alerts.state import HealthState
from node.health.metrics import FORMER, alerting_rules, format_metrics
from tests.node.health.daemon_status import DAEMON_STATUS

pytestmark = [pytest.mark.component, pytest.mark.extended]
ROOT = Path(__file__).parents[3]
PROMTOOL = Path(sys.prefix) / "promtool"
"""Installed by `./lucid test`."""
CHAIN = {"slot": 40, "head_slot": 39, "final_hour": 8, "voters": 5, "clock_offset_ms": -12, "on_time": True}
LAST = HealthState(Millis(1_790_000_000_000), figures={"backup_made": 1_790_000_000_000, "backed_up": 2})
EXPOSITION = format_metrics({**DAEMON_STATUS, "chain": CHAIN, "failures": {}}, LAST)
STEP = 5
"""Minutes between health checks."""


def promtool(*words: str | Path, typed: str = "") -> str:
    if not PROMTOOL.exists():
        pytest.fail(f"{PROMTOOL} is not there: run `./lucid setup test`")
    done = subprocess.run([PROMTOOL, *words], input=typed, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_metrics_pass_promtool() -> None:
    families = re.split(r"(?=^# HELP )", EXPOSITION, flags=re.MULTILINE)
    promtool("check", "metrics", typed="".join(one for one in families if not any(name in one for name in FORMER)))


def test_rules_file_matches_the_nodes_own_rules() -> None:
    assert (ROOT / "monitoring/alerts.yml").read_text() == alerting_rules()
    assert f"{len(RULES) + 1} rules found" in promtool("check", "rules", ROOT / "monitoring/alerts.yml")


def own_alert_checks(rule: AlertRule, ends: int) -> tuple[int, int]:
    """Return the checks at which the node's own alert fires and resolves, for a finding in checks 1 to `ends` - 1."""
    held, told = dict[str, HeldAlert](), dict[AlertState, int]()
    for look in range(ends + 6):
        findings = {rule.codes[-1]: "so it is"} if 0 < look < ends else {}
        now = 1_790_000_000_000 + look * STEP * MINUTE_MS
        held, alerts = evaluate_rules(held, findings, Millis(now - STEP * MINUTE_MS), Millis(now))
        told |= {one.state: look for one in alerts}
    return told[AlertState.FIRING], told[AlertState.RESOLVED]


def test_each_rule_fires_and_resolves_at_the_same_check_as_the_node(tmp_path: Path) -> None:
    all_series, cases = list[dict[str, str]](), list[dict[str, Any]]()

    def expect(name: str, by_look: dict[int, list[dict[str, Any]]]) -> None:
        for look, alerts in by_look.items():
            cases.append({"eval_time": f"{look * STEP}m", "alertname": name, "exp_alerts": alerts})

    for rule in [one for one in RULES if not one.is_event]:
        ends = rule.holds_ms // MINUTE_MS // STEP + 4
        fires, is_over = own_alert_checks(rule, ends)
        alert = {
            "exp_labels": {"node": "ab", "severity": rule.severity},
            "exp_annotations": {
                "summary": f"ab: {rule.says}",
                "description": "run `lucid-node doctor` on the node's machine for details and a fix",
            },
        }
        expect(rule.alert, {fires - 1: [], fires: [alert], is_over - 1: [alert], is_over: []})
        series = f'lucid_finding{{node="ab",code="{rule.codes[-1]}"}}'
        all_series.append({"series": series, "values": f"0 1x{ends - 2} 0x9"})
    off = {
        "exp_labels": {"node": "ab", "severity": "warning"},
        "exp_annotations": {**alert["exp_annotations"], "summary": "ab: the node is off or unreachable"},
    }
    all_series.append({"series": 'lucid_look_timestamp_seconds{node="ab"}', "values": "1x3 _x20 1x9"})
    expect("NodeDown", {3: [], 15: [], 18: [off], 29: []})
    tests = [{"interval": f"{STEP}m", "input_series": all_series, "alert_rule_test": cases}]
    rules, file = ROOT / "monitoring/alerts.yml", tmp_path / "tests.yml"  # JSON is valid YAML
    file.write_text(json.dumps({"rule_files": [str(rules)], "evaluation_interval": f"{STEP}m", "tests": tests}))
    promtool("test", "rules", file)


def test_dashboard_expressions_are_valid_and_use_existing_metrics(tmp_path: Path) -> None:
    board = json.loads((ROOT / "monitoring/dashboard.json").read_text())
    expressions = [target["expr"] for panel in board["panels"] for target in panel.get("targets", ())]
    assert len(expressions) > 10
    known = {*re.findall(r"^# TYPE (\S+)", EXPOSITION, re.MULTILINE)}
    assert {name for one in expressions for name in re.findall(r"\blucid_\w+", one)} <= known - {*FORMER}
    plain = [one.replace("$node", "ab").replace("$__rate_interval", "5m") for one in expressions]
    rules = [{"record": f"panel:{at}", "expr": one} for at, one in enumerate(plain)]
    (tmp_path / "board.yml").write_text(json.dumps({"groups": [{"name": "board", "rules": rules}]}))
    promtool("check", "rules", tmp_path / "board.yml")
    positions = [(panel["gridPos"]["x"], panel["gridPos"]["y"]) for panel in board["panels"]]
    assert len({*positions}) == len(positions)
