"""Every finding has a plain sentence, a remedy and a page, in each language, and users see them."""

import ast
import json
import re
from functools import cache

import pytest
from fastapi.routing import iter_route_contexts

from node.alerts.advice import ADVICE, BY_SUBJECT, PAGE_LINKS, UNKNOWN, advice_for, worst_first
from node.alerts.findings import Finding
from node.alerts.rules import RULES
from node.cli import main
from node.commands.getting_started.finding_output import finding_to_json
from node.files.failures import report_failure
from node.health.check_home import check_failures
from node.health.waiting.calls import WaitingCode
from node.home.data_directory import Home
from node.manual.sections import section_of_finding
from node.sessions.storage.replica_disk import DISK_FAILURE
from node.tor.interface import TorState
from node.tron.nodes.requirements import REQUIREMENTS
from node.wallet.new_home import create_home
from node.web.pages.i18n import DEFAULT_LANGUAGE, LANGUAGES, Localizer
from node.web.pages.overview import Diagnoses, overview
from node.web.rendering import HERE
from tests.node.web.application import new_app
from tests.node.web.rendering import render

COMPUTED = {
    # Each expression that computes a code, by its file: the codes that it yields, and whether each stops the node.
    ("listing.py", "item['code']"): {code.value: False for code in WaitingCode},
    ("check_system.py", "code"): {"setpriv.missing": True, "library.missing": False},
    ("check_portal.py", "codes.get(type(error), 'portal.bus')"): dict.fromkeys(
        ("portal.bus", "portal.missing", "portal.backend"), False
    ),
    ("doctor.py", "finding['code']"): {},  # the daemon's own findings, which it has sent as JSON
    ("check_network.py", "code"): {"tor.control": True, "tor.socks": True},
    ("check_tron.py", "f'tron.{requirement}'"): {f"tron.{requirement}": False for requirement in REQUIREMENTS},
    ("services.py", "f'tron.{requirement}'"): {f"tron.{requirement}": False for requirement in REQUIREMENTS},
    ("doctor.py", "f\"tor.{summary['state']}\""): {
        f"tor.{state.value}": False for state in TorState if state is not TorState.UP
    },
}
REPEATING = {"overview.py", "verdict.py"}
"""These rebuild findings from other findings or stored alerts, and rank them in their own way."""


def codes_in(file_name, source):
    """Yield each code and whether it stops the node, or None if that is decided at run time."""
    for call in ast.walk(ast.parse(source)):
        if not (isinstance(call, ast.Call) and getattr(call.func, "id", "") in {"Finding", "replace"}):
            continue
        arguments = {keyword.arg: keyword.value for keyword in call.keywords}
        if call.func.id == "Finding":
            arguments |= dict(zip(("code", "message", "stops"), call.args, strict=False))
        if (code := arguments.get("code")) is None:
            continue
        stops = getattr(arguments.get("stops", ast.Constant(False)), "value", None)
        for branch in (code.body, code.orelse) if isinstance(code, ast.IfExp) else (code,):
            if isinstance(branch, ast.Constant):
                yield branch.value, stops if isinstance(stops, bool) and file_name not in REPEATING else None
            elif file_name not in REPEATING or isinstance(branch, ast.JoinedStr):
                yield from COMPUTED[file_name, ast.unparse(branch)].items()


@cache
def reported():
    sources = [(file.name, file.read_text()) for file in HERE.parent.rglob("*.py")]
    return [case for name, source in sources if "Finding(" in source for case in codes_in(name, source)]


def test_every_finding_has_advice_and_all_advice_has_a_finding():
    assert {code for code, _ in reported()} == ADVICE.keys()
    assert {code for rule in RULES for code in rule.codes} <= ADVICE.keys()
    assert sum(map(len, BY_SUBJECT.values())) == len(ADVICE)


def test_the_manual_has_the_severity_of_the_checks():
    assert [code for code, stops in reported() if stops not in {None, advice_for(code).stops}] == []


def test_no_way_of_writing_a_code_escapes_the_search():
    source = 'Finding("a.b" if x else "a.c", m, True); Finding(code="a.d", message=m); replace(finding, code="a.e")'
    assert {*codes_in("new.py", source)} == {("a.b", True), ("a.c", True), ("a.d", False), ("a.e", False)}
    with pytest.raises(KeyError):
        [*codes_in("new.py", 'Finding(f"new.{kind}", m)')]


def test_advice_is_in_whole_sentences_that_tell_findings_apart():
    texts = [text for advice in ADVICE.values() for text in (advice.sentence, advice.remedy)]
    assert [text for text in texts if not re.fullmatch(r"[A-Z][^{}]+\.", text)] == []
    assert len({advice.sentence for advice in ADVICE.values()}) == len(ADVICE)


def test_every_page_exists_and_has_a_link_text(tmp_path):
    routes = iter_route_contexts(new_app(Home(tmp_path)).app.routes)
    pages = {route.path for route in routes if "GET" in (route.methods or ())}
    assert {advice.page for advice in ADVICE.values()} == {"/", *PAGE_LINKS}
    assert {"/", *PAGE_LINKS} <= pages


@pytest.mark.parametrize("language", sorted(LANGUAGES - {DEFAULT_LANGUAGE}))
def test_translated_advice_has_its_commands_unchanged(language):
    texts = [text for advice in (*ADVICE.values(), UNKNOWN) for text in (advice.sentence, advice.remedy)]
    for text in (*texts, *PAGE_LINKS.values()):
        translated = Localizer(language).gettext(text)
        assert re.findall("`[^`]+`", translated) == re.findall("`[^`]+`", text)


def test_data_at_risk_is_worse_than_a_stopped_feature():
    findings = [Finding("from.later_release", ""), Finding("tor.old", "", stops=True), Finding("backup.late", "")]
    assert worst_first(findings) == findings[::-1]


def test_scripts_still_see_an_absent_disk_as_a_late_backup():
    entry = finding_to_json("backup", Finding("backup.disk_away", "", destination="Drawer"))
    assert (entry["code"], entry["destination"], entry["at_risk"]) == ("backup.late", "Drawer", False)


def test_missing_replica_disk_is_named_on_the_home_page_and_by_doctor(tmp_path, capsys, monkeypatch):
    home = Home(tmp_path / "home")
    create_home(home, None)
    report_failure(home.path, DISK_FAILURE, "/mnt/usb is missing")
    advice = ADVICE["replicas.disk"]
    page = render("overview.html", **overview(home, Diagnoses(home), is_reloaded=True) | {"titles": {}})
    assert "other members&#39; recordings is unplugged" in page
    assert "background work" not in page

    checks = {"background work": check_failures}  # the others start video encoders, which is slow
    monkeypatch.setattr("node.commands.getting_started.doctor._checks", lambda *_: checks)
    main(["--home", str(home.path), "doctor", "--offline"])
    assert f"{advice.sentence} {advice.remedy}\n        Details: /mnt/usb is missing\n" in capsys.readouterr().out
    main(["--home", str(home.path), "doctor", "--offline", "--json"])
    assert {
        "check": "background work",
        "code": "replicas.disk",
        "stops": False,
        "mend": "/mnt/usb is missing",
        "sentence": advice.sentence,
        "remedy": advice.remedy,
        "page": "/settings",
        "manual": section_of_finding("replicas.disk"),
        "at_risk": True,
        "destination": None,
    } in json.loads(capsys.readouterr().out)["findings"]
