"""Every text of the viewer is in the catalogues, and a policy states the same facts in each language.

tests/node/web/test_i18n.py checks that the catalogues translate each text, with the same placeholders.
"""

import ast
import json
import re
from dataclasses import fields, replace
from functools import cache
from pathlib import Path

import pytest

from consensus.ids import NodeId
from consensus.records import pack
from node.sharing.policies.policy import UNRESTRICTED, describe_policy
from pipeline.proofs.policy import Hours, Policy, Zone
from tests.viewer.build import bundle_script, define_catalogues
from tests.viewer.scripts import output_of
from tools.desktop_sentences import DESKTOP_SENTENCES
from tools.viewer_texts import CALL, ROOT, SCRIPTS, SOURCES, page_texts, script_texts

pytestmark = pytest.mark.component

DIAGNOSTICS = (
    *("tiles", "web", "circuits/stream.ts", "dom.ts", "mp4.ts"),
    *("video/media-source.ts", "video/worker.ts"),
)
"""These report only technical causes, which the viewer quotes as English or never shows."""
NOT_READ = {
    *("Media Source", "row end", "0.01px solid", "(pointer: coarse)", "button:enabled, select", ".onion checksum"),
    *("code, noscript, script, style", "dialog, .overlay", "translate({}px, {}px) scale({})"),
    "textarea:not(#text), input:not([type=file], [type=checkbox], [type=radio])",
    "All monitors",  # also an option's stored value
}
COMMENT_OR_LITERAL = re.compile(r"""//[^\n]*|/\*.*?\*/|(["'`])((?:\\.|[^\\])*?)\1""", re.DOTALL)
PLACEHOLDER = re.compile(r"\$?\{[^{}]*\}")


def unmarked_prose(source: str) -> set[str]:
    """Return the literals with two words, or with a capital where a text is shown, that are not translated."""
    rest = CALL.sub("_(", source)
    literals = [PLACEHOLDER.sub("{}", text) for _quote, text in COMMENT_OR_LITERAL.findall(rest)]
    shown = re.findall(r'(?:notify|showHint|showCard|setStatus|setText)\((?:"[a-z-]+", )?"(\w+)"[,)]', rest)
    prose = {text for text in literals if re.search(r"[A-Za-z]{2}\S* \S*[A-Za-z]{2}|\} [a-z]{3}|[A-Z][a-z]+ \{", text)}
    return prose | {word for word in shown if word.istitle()}


def test_every_sentence_of_the_scripts_is_marked_for_translation():
    scripts = [file for file in SCRIPTS if not any(file.is_relative_to(SOURCES / part) for part in DIAGNOSTICS)]
    found = set().union(*(unmarked_prose(file.read_text()) for file in scripts))
    assert found - NOT_READ - {*DESKTOP_SENTENCES} == set()
    assert not re.search(r'\bcontent: "[^"]*[a-z]', (SOURCES / "page.css").read_text())


@pytest.mark.parametrize("source", ['notify("it failed")', "f(_(`${count} guests`))", 'showCard("Declined", "")'])
def test_an_unmarked_sentence_is_found(source):
    assert unmarked_prose(source)


def test_extraction_finds_nested_calls_plurals_and_the_text_around_elements():
    script = '_("a {b}" +\n " c", { b: _("d") }); ngettext("e", "f", 2)'
    assert [*script_texts(script)] == ["a {b} c", "d", ("e", "f")]
    assert page_texts('<p title="a">b <input> <code>c</code> <kbd>d</kbd></p>') == ["a", "d", "b {0} {1} {2}"]


def shape_of(node: ast.AST) -> str:
    """Return the text of a Python literal, with {} for each value in it."""
    match node:
        case ast.JoinedStr(parts):
            return "".join(part.value if isinstance(part, ast.Constant) else "{}" for part in parts)
        case ast.Constant(str(text)):
            return text
    return ""


def nodes_in(*folders: str) -> list[ast.AST]:
    files = [file for folder in folders for file in Path(ROOT, folder).rglob("*.py")]
    return [node for file in files for node in ast.walk(ast.parse(file.read_text()))]


def test_the_listed_sentences_are_those_of_the_desktop():
    nodes = nodes_in("node/sharing", "node/access", "pipeline/proofs")
    listed = {PLACEHOLDER.sub("{}", sentence) for sentence in DESKTOP_SENTENCES}
    assert listed - {*map(shape_of, nodes)} == {"the desktop has sent an invalid message"}  # from circuits/bundle.ts

    admitting = nodes_in("node/sharing/connections", "node/sharing/links")
    calls = [node for node in admitting if isinstance(node, ast.Call) and node.args]
    refusals = {shape_of(call.args[0]) for call in calls if ast.unparse(call.func) == "GuestRefusedError"}
    assert {text for text in refusals - listed if text and "--rdp" not in text} == set()


@cache
def module(name: str) -> str:
    return bundle_script(name, "--global-name=viewer", define_catalogues())


def evaluate(source: str, languages: list[str], expression: str):
    browser = f"const navigator = {json.dumps({'languages': languages})}"
    return output_of(f"{{{browser}\n{source}\nconsole.log(JSON.stringify({expression}))}}")


@pytest.mark.parametrize(
    ("languages", "chosen"),
    [(["de-AT"], "de"), (["fr", "DE", "en"], "de"), (["en-US", "de"], "en"), (["fr", "constructor"], "en"), ([], "en")],
)
def test_the_first_language_that_lucid_has_is_chosen(languages, chosen):
    assert evaluate(module("language/catalogue.ts"), languages, "viewer.language") == chosen


def test_a_missing_translation_stays_english_and_values_stay_as_they_are():
    calls = """[
      viewer._("no such {text}", {text: 1}), viewer._("Guest {key} (“{name}”)", {key: "{name}", name: "$& {key}"}),
      ...[1, 2].map(count => viewer.ngettext("{count} key", "{count} keys", count))]"""
    expected = ["no such 1", "Gast {name} („$& {key}“)", "1 Taste", "2 Tasten"]
    assert evaluate(module("language/catalogue.ts"), ["de"], calls) == expected


def test_a_sentence_of_the_desktop_is_translated_or_marked_as_english():
    sentences = {
        "there is no video: the screen is locked": "es gibt kein Video: der Bildschirm ist gesperrt",
        "the desktop's owner has not allowed this (mouse)": "der Eigentümer des Desktops hat das nicht erlaubt (Maus)",
        "there is no video: a new cause": "es gibt kein Video: \ufdd0a new cause\ufdd1",
        "the policy of this desktop does not allow a file named the screen is locked": (
            "die Richtlinie dieses Desktops erlaubt keine Datei namens the screen is locked"
        ),
    }
    calls, source = f"{json.dumps([*sentences])}.map(viewer.received)", module("language/received.ts")
    assert evaluate(source, ["de"], calls) == [*sentences.values()]
    assert evaluate(source, ["en"], calls) == [*sentences]


POLICY = Policy(
    rights=("keyboard", "mouse"),
    begin=("mouse",),
    files=("*.pdf",),
    no_files=("{size}",),
    file_bytes=1_500_000,
    guests=(NodeId(bytes(32)),),
    hours=(Hours(1, 1320, 360),),
    clock="Europe/Berlin",
    visit_s=7200,
    covered=("KeePassXC",),
    applications=("firefox",),
    ends=True,
    zones=(Zone(0, 10, 300, 40),),
)


def test_the_notice_is_that_of_verify_and_shows_every_signed_field_in_german_too():
    policies = [POLICY, *(replace(POLICY, **{one.name: getattr(UNRESTRICTED, one.name)}) for one in fields(Policy))]
    policies += [replace(POLICY, hours=(Hours(days, 1320, 360),)) for days in (2, 4, 8, 16, 32, 64, 127)]
    policies += [replace(POLICY, begin=(right,)) for right in UNRESTRICTED.rights if right != "mouse"]
    encoded = json.dumps([[*pack(policy)] for policy in policies])
    calls = f"{encoded}.map(bytes => viewer.policySentences(new Uint8Array(bytes)))"
    english, german = (evaluate(module("proofs.ts"), [language], calls) for language in ("en", "de"))
    assert english == [[*describe_policy(policy)] for policy in policies]
    assert len({*map(tuple, german)}) == len(policies), "two policies have the same notice"
    assert [*map(len, german)] == [*map(len, english)]
    assert not {*german[0]} & {*english[0]}
    assert 'Dateiübertragungen: nur "*.pdf"; nie "{size}"; höchstens 1,5 MB.' in german[0]
