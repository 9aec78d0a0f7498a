"""What the long tests and the manual's `tested by` markers refer to still exists, although CI never runs those tests.

Only literal references are followed. Whatever a long test computes on import is checked by collecting it.
"""

import argparse
import ast
import functools
import pkgutil
import re
import subprocess
import sys
from contextlib import suppress
from importlib.util import find_spec

import pytest

from node.cli import parser
from tests.deferred import deferred_tests
from tests.selection import LONG
from tests.system.manual import PAGES, ROOT, recipe

pytestmark = pytest.mark.component

PACKAGES = "consensus|contracts|netsim|node|pipeline|tests"
DOTTED_NAME = re.compile(rf"(?:{PACKAGES})(?:\.\w+)+")
PATH = re.compile(rf"(?<![\w/.-])((?:{PACKAGES}|docs|monitoring)/[\w/-]+\.\w+)(?:::(\w+))?")
COMMAND_RUNNERS = {"typed", "typed_here", "lucid", "printed", "run_node", "run_cli", "as_owner"}
"""The helpers whose arguments are the words of a lucid-node command."""
node_parser = functools.cache(parser)


def missing_paths(text):
    """Yield each FILE or FILE::TEST in a text that does not exist."""
    for match in PATH.finditer(text):
        file = next((path for base in (ROOT, ROOT / "tests") if (path := base / match[1]).exists()), None)
        if not file or (match[2] and f"def {match[2]}(" not in file.read_text()):
            yield match[0]


def stale_markers(page):
    for marker in re.findall(r"<!-- tested by:(.*?)-->", page):
        for test in marker.strip().split(" and "):
            match = PATH.fullmatch(test)
            if not match or any(missing_paths(test)) or "def test_" not in (ROOT / match[1]).read_text():
                yield test


@functools.cache
def is_gone(name):
    try:
        if DOTTED_NAME.fullmatch(name):
            pkgutil.resolve_name(name)
    except (ImportError, AttributeError):
        return True
    return False


def unknown_words(words):
    """Yield the commands and options that lucid-node lacks. None stands for a computed word."""
    command, options = node_parser(), set()
    words = list(words)
    while words and words[0] is None:  # the helper's own arguments, such as the data directory
        words.pop(0)
    for word in words:
        options |= command._option_string_actions.keys()
        below = next((action for action in command._actions if isinstance(action, argparse._SubParsersAction)), None)
        if below and word in below.choices:
            command = below.choices[word]
        elif below:
            if word and not word.startswith("-"):
                yield word
            return
        elif word and word.startswith("--") and word.partition("=")[0] not in options:
            yield word


def imports(nodes):
    """Yield the local and the full name of everything that is imported."""
    for node in nodes:
        if isinstance(node, ast.Import | ast.ImportFrom):
            prefix = f"{node.module}." if isinstance(node, ast.ImportFrom) else ""
            yield from ((alias.asname or alias.name, prefix + alias.name) for alias in node.names if alias.name != "*")


def literals(nodes):
    return [node.value if isinstance(node, ast.Constant) and isinstance(node.value, str) else None for node in nodes]


def stale_references(source):
    """Yield the files, tests, Python names, commands and options in a module's source that do not exist."""
    nodes = list(ast.walk(ast.parse(source)))
    yield from filter(is_gone, (name for _, name in imports(nodes)))
    rebound = {node.arg for node in nodes if isinstance(node, ast.arg)}
    rebound |= {node.id for node in nodes if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store)}
    imported = {local: name for local, name in imports(nodes) if local not in rebound}
    for node in nodes:
        match node:
            case (
                ast.Attribute(value=ast.Name(id=owner), attr=name)
                | ast.Call(func=ast.Attribute(attr="setattr"), args=[ast.Name(id=owner), ast.Constant(value=name), _])
            ) if owner in imported:
                yield from filter(is_gone, [f"{imported[owner]}.{name}"])
            case (
                ast.Call(func=ast.Attribute(attr="setattr"), args=[ast.Constant(value=name), _])
                | ast.Call(func=ast.Name(id="patch"), args=[ast.Constant(value=str(name)), *_])
            ):
                yield from filter(is_gone, [name])
            case ast.Call(func=ast.Name(id=name) | ast.Attribute(attr=name)) if name in COMMAND_RUNNERS:
                yield from unknown_words(literals(node.args))
            case ast.Call(args=items) | ast.List(elts=items) | ast.Tuple(elts=items):
                yield from stale_program(literals(items))
            case ast.Constant(value=str(text)):
                yield from missing_paths(text)
                for statement in re.findall(rf"\bfrom {DOTTED_NAME.pattern} import [\w, ]+", text):  # in a script
                    with suppress(SyntaxError):
                        yield from stale_references(statement)
            case ast.FunctionDef() | ast.AsyncFunctionDef():
                pages = set(PAGES).intersection(literals(ast.walk(node)))
                yield from (f"{page}: read it on import, with tests.system.manual.recipe" for page in pages)


def stale_program(words):
    """Yield what is unknown in a command line that contains `-m MODULE`."""
    if "-m" in words[:-1]:
        module, *arguments = words[words.index("-m") + 1 :]
        if module == "node":
            yield from unknown_words(arguments)
        elif module and DOTTED_NAME.fullmatch(module) and not find_spec(module):
            yield module


def long_sources():
    """Return the text of each file with long tests, and of the helpers that these import or start."""
    texts = {path.relative_to(ROOT): path.read_text() for path in (ROOT / "tests").rglob("*.py")}
    helpers = {".".join(path.with_suffix("").parts): path for path in texts if not path.name.startswith("test_")}
    paths = [path for path, text in texts.items() if path.name.startswith("test_") and LONG.may_have(str(path), text)]
    for path in paths:
        names = DOTTED_NAME.findall(texts[path]) + [name for _, name in imports(ast.parse(texts[path]).body)]
        paths += [helpers.pop(module) for name in names for module in (name, f"{name}.__main__") if module in helpers]
    return {str(path): texts[path] for path in paths}


def test_every_test_that_the_manual_names_exists():
    for name in PAGES:
        page = (ROOT / name).read_text()
        assert [*stale_markers(page), *missing_paths(" ".join(re.findall(r"tests/\S+::\w+", page)))] == [], name


def test_every_reconciliation_in_the_threat_model_has_its_test():
    page = (ROOT / "docs/internals/threat-model.md").read_text()
    section = page.partition("## When two sources disagree\n")[2].partition("\n## ")[0]
    tests = [row.split("|")[-2].strip(" `") for row in section.splitlines() if row.startswith("|")][2:]
    assert tests
    assert [test for test in tests if not PATH.fullmatch(test) or any(missing_paths(test))] == []


def test_long_tests_refer_to_nothing_that_is_gone():
    sources = long_sources()
    assert {"tests/system/test_unattended_boot.py", "tests/system/chaos.py"} <= sources.keys()
    stale = [f"{path}: {reference}" for path, text in sources.items() for reference in stale_references(text)]
    assert not stale, "\n".join(stale)


def test_long_tests_can_be_imported_find_their_fixtures_and_include_the_deferred_ones():
    command = [sys.executable, "-m", "pytest", "-q", "--setup-plan", "--assert=plain", "-m", LONG.marks]
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout[-5000:] + result.stderr
    gone = [test for test in deferred_tests() if not re.search(rf"{re.escape(test)}(?!\w)", result.stdout)]
    assert gone == [], "correct tests/deferred.txt"


@pytest.mark.parametrize(
    ("source", "existing"),
    [
        ("ROOT / 'docs/NAME.md'", "README"),
        ("'tests/test_wheels.py::NAME'", "test_every_declared_dependency_is_locked"),
        ("def test(): from node.cli import NAME", "main"),
        ("from node import cli; cli.NAME()", "main"),
        ("from node import cli; monkeypatch.setattr(cli, 'NAME', 1)", "main"),
        ("monkeypatch.setattr('node.cli.NAME', 1)", "main"),
        ("patch('node.cli.NAME', 1)", "main"),
        ("script = f'from node.cli import NAME; print({x})'", "main"),
        ("[python, '-m', 'tests.NAME']", "costs"),
        ("[python, '-m', 'node', 'NAME']", "status"),
        ("server.lucid('access', 'NAME', device)", "revoke"),
        ("typed(home, 'verify', session, '--NAME')", "seen"),
    ],
)
def test_each_kind_of_stale_reference_is_found(source, existing):
    assert not [*stale_references(source.replace("NAME", existing))]
    (stale,) = stale_references(source.replace("NAME", "gone"))
    assert "gone" in stale


@pytest.mark.parametrize("test", ["tests/test_gone.py", "tests/test_wheels.py::test_gone", "tests/costs.py", "hand"])
def test_stale_marker_is_found(test):
    assert [*stale_markers(f"<!-- tested by: tests/test_wheels.py and {test} -->\n```text\n")] == [test]


def test_moved_section_is_found():
    assert any(stale_references("def test(): (ROOT / 'docs/reference/access.md').read_text().partition(heading)"))
    with pytest.raises(AssertionError, match="has no section"):
        recipe("docs/reference/access.md", "Your own machine", ROOT / "tests/system/test_unattended_boot.py")
