"""The coding rules that can be checked automatically. Each is also tested with a deliberate violation.

import-linter (pyproject.toml) checks the imports between packages. Every exception to a rule here is a table entry with
a reason.
"""

import ast
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator, Mapping
from importlib.metadata import packages_distributions
from importlib.util import find_spec
from pathlib import Path, PurePosixPath
from typing import Final

import grimp
import pytest

ROOT: Final = Path(__file__).parent.parent
PACKAGES: Final = ("consensus", "pipeline", "node", "netsim")
VAGUE: Final = {"utils", "util", "helpers", "helper", "common", "misc", "base", "manager", "core"}
VAGUE_ENDINGS: Final = ("Manager", "Helper", "Helpers", "Util", "Utils", "Impl", "Base")
DEPTH_MAX = 4
STANDALONE: Final = "pipeline/proofs/lucid_check.py"
"""The independent checker runs alone and shares nothing with Lucid, so the rules on who does what cannot apply."""
TEST_MODULE: Final = re.compile(r"\btests(?:\.\w+)*?\.test_\w+")

LIBRARIES: Final[dict[str, tuple[str, ...]]] = {
    # Where each third-party library may be imported: a file, or a directory and its contents.
    "trio": ("pipeline/", "node/", "netsim/rehearsal.py"),  # a rehearsal runs real hosts
    "blake3": ("consensus/", "pipeline/", "node/", "netsim/"),  # the hash function of every format
    "typing_extensions": ("node/control/server.py",),  # for the type checker only
    "Crypto": ("consensus/ids.py",),
    "argparse": (  # other code takes plain values, so that the web UI can call it too
        "netsim/",
        "pipeline/sources/",
        "pipeline/video/reencode.py",
        "pipeline/video/sharp_encoder.py",
        "node/cli.py",
        "node/commands/",
        "node/home/data_directory.py",
        "node/jobs/requests.py",
        "node/text/value_parsers.py",
        "node/home/setting_spec.py",
        "node/home/settings_validation.py",
        "node/home/settings_file.py",
        "node/home/settings_text.py",
        "node/testbed/",
        "node/web/pages/",
        "node/web/payout_pages/",
        "node/web/session_pages/",
    ),
    # FFmpeg's libraries can crash, so only subprocesses load them
    "av": (
        "pipeline/sources/encoding/frame_buffer.py",
        "pipeline/sources/encoding/library_encoder.py",
        "pipeline/sources/screen.py",
        "pipeline/sources/encoding/x264.py",
        "pipeline/video/reencode.py",
        "pipeline/video/screen_text.py",
        "pipeline/video/sharp_encoder.py",
        "pipeline/video/thumbnail_decoder.py",
        "pipeline/video/tile_layer.py",
    ),
    "numpy": ("pipeline/excerpts/tree.py", "pipeline/sources/", "pipeline/video/"),
    "nacl": (
        "consensus/signing.py",
        "consensus/members/admission.py",
        "consensus/vrf.py",
        "node/wallet/",
        "node/tor/onion.py",
    ),
    "rfc3161_client": ("pipeline/proofs/rfc3161.py",),
    "cryptography": (
        "node/ethereum/secp256k1.py",
        "pipeline/video/spool.py",
        "pipeline/proofs/rfc3161.py",
        "pipeline/sealing/seal.py",
        "pipeline/sealing/replica.py",
        "node/wallet/",
        "node/libp2p/handshake.py",
        "node/updates/tuf_repository.py",
    ),
    **dict.fromkeys(("packaging", "securesystemslib", "tuf"), ("node/updates/",)),
    "zstandard": ("pipeline/sealing/chunk.py", "pipeline/sealing/seal.py"),
    "Xlib": (
        "pipeline/sources/x11/display.py",
        "pipeline/sources/activity/audit.py",
        "pipeline/sources/activity/input_origins.py",
        "pipeline/sources/testcard.py",
        "pipeline/sources/x11/viewport.py",
        "pipeline/sources/x11/x11_screen.py",
        "pipeline/sources/x11/x11_requests.py",
        "pipeline/sources/x11/redaction.py",
        "pipeline/sources/x11/stacking.py",
        "pipeline/sources/x11/properties.py",
        "pipeline/sources/x11/selection.py",
        "pipeline/sources/x11/isolation.py",
        "node/sharing/clipboards/x11_clipboard.py",
        "node/sharing/input/x11_input.py",
        "node/sharing/indicator/",
        "node/virtual_desktops/application/notice.py",
        "node/sharing/input/events.py",
        "node/sharing/input/key_readers.py",
        "node/sharing/input/injector.py",
        "node/sharing/input/x11_barrier.py",
        "node/sharing/input/keysyms.py",
        "node/sharing/input/layouts.py",
        "node/sharing/input/owner_activity.py",
        "node/sharing/input/x11_keyboard.py",
        "node/sharing/input/xkb.py",
        "node/sharing/host/rdp_host.py",
        "node/virtual_desktops/canvas.py",
        "node/virtual_desktops/application/window_list.py",
        "node/virtual_desktops/windows.py",
        "node/virtual_desktops/workspace/root_window.py",
        "node/sharing/input/wayland_input.py",
    ),
    "jeepney": (
        "pipeline/sources/portal/bus.py",
        "node/alerts/notification_bus.py",
        "node/wallet/secret_service.py",
    ),
    "secretstorage": ("node/wallet/secret_service.py",),
    "tomlkit": ("node/home/settings_text.py",),
    "lmdb": ("node/store/",),
    **dict.fromkeys(("bson", "pymongo"), ("node/store/mongodb/",)),
    "google": (
        "node/overlay/kademlia/wire.py",
        "node/overlay/protobufs.py",
        "node/libp2p/handshake.py",
        "node/tron/messages.py",
    ),
    "httpcore": ("node/tor/http.py",),
    **dict.fromkeys(("fastapi", "hypercorn", "jinja2", "pydantic", "starlette"), ("node/web/",)),
    "babel": ("node/web/pages/i18n.py", "node/text/csv_files.py"),
    "markupsafe": ("node/web/pages/i18n.py", "node/web/pages/log_sentences.py"),
    "pkcs11": ("node/wallet/",),
    "noise": ("node/libp2p/handshake.py",),
    "PIL": ("netsim/results/png.py",),
    **dict.fromkeys(("dask", "distributed"), ("netsim/runs/cluster.py",)),
    "segno": ("node/commands/qr.py", "node/web/rendering.py"),
    "h11": ("node/net/http.py", "node/chain/jsonrpc/server.py"),
    "pycrdt": ("node/store/index.py",),
    "trio_websocket": (
        "node/access/listening/gateway.py",
        "node/chain/jsonrpc/",
        "node/net/websockets.py",
        "node/sharing/",
    ),
    "shtab": ("node/commands/installation/completion.py",),
    **dict.fromkeys(
        ("eth", "eth_bloom", "eth_keys", "eth_utils", "rlp", "trie"),
        ("node/chain/", "node/testbed/sandbox/"),
    ),
    "btclib_secp256k1": ("node/ethereum/secp256k1.py",),
    "coincurve": ("node/chain/", "node/testbed/sandbox/", "node/ethereum/secp256k1.py", "node/tron/", "node/wallet/"),
    "eth_abi": ("node/ethereum/abi.py", "node/testbed/sandbox/"),
}
ENVIRONMENT: Final = (
    "node/home/data_directory.py",
    "node/testbed/demo.py",
    "node/virtual_desktops/x_server.py",  # X clients find the cookie file only through XAUTHORITY
    "pipeline/sources/x11/display.py",  # for the same reason
    "pipeline/sources/wayland.py",  # Wayland clients find their session only through the environment
)
PRINTING: Final = (
    "node/cli.py",
    "node/text/console.py",
    "node/testbed/demo.py",
    "node/testbed/tor_network.py",
    "node/render",
    "pipeline/sources/testcard.py",
    "netsim/__main__.py",
    "netsim/results/live.py",
)
SUPERVISING: Final = (
    "node/home/hanging.py",  # its thread hands every failure to the caller
    "node/chain/jsonrpc/server.py",
    "node/runtime/entrypoint.py",
    "node/control/server.py",
    "pipeline/sources/activity/audit.py",
    "node/runtime/serving.py",
    "node/upkeep/supervisor.py",
    "node/sessions/recording/record.py",  # no failure of a shared desktop's host may prevent the sealing
    "node/sessions/timestamps/stamper.py",  # no failure of a timestamp may end a recording
    "netsim/engine/world.py",
    "netsim/behaviour_files.py",  # a designer's own code can fail in any way
    "node/upkeep/scheduler.py",
)
"""The modules that may catch every exception, because they turn failures into error messages."""
STATEFUL: Final = {
    # Public dataclasses that are not frozen with slots, because they hold mutable state. Private ones are not checked.
    "Console": "where the words of a command go",
    "OwnStore": "the jobs of the current daemon",
    "JobRun": "the progress of a running job",
    "Cutter": "the cut so far",
    "RecordingStats": "what a recording has so far",
    "OverlayMetrics": "what a run has shown so far",
    "Stage": "a world that is being run",
    "Journal": "an open file and what it holds",
    "Progress": "a line that is overwritten",
    "RestoreProgress": "the counts of a restore so far",
    "SessionKeys": "keeps derived keys in its dict",
    "VisitVerdict": "what a visit file has proven so far",
}
MACHINE: Final = re.compile(r"/(?<![\w.~}]/)(?:work|root|home/\w+)/")
REGISTRY: Final = re.compile(
    # A node on Ubuntu installs tor from the Tor Project's repository.
    r"\b(?!deb\.torproject\.org)(?:pypi|npmjs|[\w-]*pythonhosted|registry|artifactory|deb|mirrors?)\.[\w.-]*\b(?:org|com|net|io|dev)\b"
)


PLAIN: Final = (ast.Name, ast.expr_context, ast.arg, ast.keyword, ast.operator, ast.cmpop, ast.Expr, ast.Assign)
"""The AST node types that make up most of a module and that no rule concerns."""


def complaints(sources: Mapping[str, str]) -> list[str]:
    """Return the rule violations in modules, given as a mapping from path to source. Each starts with its location."""
    wrong: list[str] = []
    for path, text in sources.items():
        tree = ast.parse(text)
        wrong += [f"{path}: {sentence}" for sentence in of_module(PurePosixPath(path), tree)]
        for item in ast.walk(tree):
            if isinstance(item, PLAIN) or path == STANDALONE:
                continue
            wrong += [f"{path}:{getattr(item, 'lineno', 0)}: {sentence}" for sentence in of_item(path, item)]
    return wrong


def of_module(path: PurePosixPath, tree: ast.Module) -> Iterator[str]:
    if len(path.parts) > DEPTH_MAX:
        yield "nested deeper than package/part/subject/module"
    if {path.stem, *path.parts} & VAGUE:
        yield "a name that says nothing"
    if not ast.get_docstring(tree):
        yield "no module docstring"
    elif len(tree.body) == 1 and path.stem != "__init__":
        yield "a module without content"
    for item in tree.body:
        match item:
            case ast.FunctionDef() | ast.AsyncFunctionDef() | ast.ClassDef():
                if not item.name.startswith("_") and not ast.get_docstring(item):
                    yield f"{item.name} is public and has no docstring"
            case _:
                pass


def of_item(path: str, item: ast.AST) -> Iterator[str]:
    match item:
        case ast.ClassDef():
            if item.name.endswith(VAGUE_ENDINGS):
                yield f"{item.name}: name the thing it is"
            if not item.name.startswith("_") and item.name not in STATEFUL and any(map(is_loose, item.decorator_list)):
                yield f"{item.name} is a dataclass without frozen=True, slots=True"
        case ast.Attribute(value=ast.Name(id="sys"), attr="path"):
            yield "touches sys.path"
        case ast.Attribute(value=ast.Name(id="os"), attr=("environ" | "environb" | "getenv" | "putenv") as variable):
            if path not in ENVIRONMENT:
                yield f"os.{variable} outside {', '.join(ENVIRONMENT)}"
        case ast.BinOp(left=ast.Attribute(value=owner, attr="path"), op=ast.Div(), right=ast.Constant()):
            if ast.unparse(owner).endswith("home"):
                yield "names a file of a home: ask Home for it"
        case ast.Attribute(value=ast.Name(id="argparse"), attr="Namespace"):
            if path.startswith("node/") and not path.startswith("node/commands/"):
                yield "a Namespace outside node/commands: pass a typed request"
        case ast.Constant(value="data.mdb" | "lock.mdb"):
            if not path.startswith("node/store/"):
                yield "names a file of LMDB's: ask node/store"
        case ast.Attribute(attr="flock" | "lockf") | ast.alias(name="flock" | "lockf"):
            # The lock of a desktop's directory is only a sign for systemd-tmpfiles.
            if path not in {"node/files/file_lock.py", "node/virtual_desktops/locked_directory.py"}:
                yield "locks a file itself: use node/files/file_lock.py"
        case ast.BinOp(left=ast.Call(func=ast.Attribute(value=ast.Name(id="time"), attr="time" | "time_ns"))):
            if path != "pipeline/clock.py" and isinstance(item.op, ast.Mult | ast.Div | ast.FloorDiv):
                yield "converts the wall clock itself: use pipeline.clock.wall_ms"
        case ast.Call(func=ast.Name(id="print")):
            if not path.startswith(PRINTING):
                yield f"prints outside {', '.join(PRINTING)}"
        case ast.ExceptHandler(type=None | ast.Name(id="Exception" | "BaseException"), body=body):
            if path not in SUPERVISING and not (isinstance(body[-1], ast.Raise) and body[-1].exc is None):
                yield "catches every exception and does not raise it again"
        case ast.Import(names=names):
            for name in names:
                yield from of_import(path, name.name, ())
        case ast.ImportFrom(module=module, names=names, level=level):
            yield from of_import(path, "." * level + (module or ""), [name.name for name in names])
        case _:
            pass


def is_loose(decorator: ast.expr) -> bool:
    """Return whether this is a dataclass decorator without `frozen` or `slots`."""
    match decorator:
        case ast.Name(id="dataclass"):
            return True
        case ast.Call(func=ast.Name(id="dataclass"), keywords=keywords):
            on = {
                keyword.arg
                for keyword in keywords
                if isinstance(keyword.value, ast.Constant) and keyword.value.value is True
            }
            return not {"frozen", "slots"} <= on
        case _:
            return False


def of_import(path: str, module: str, names: list[str] | tuple[()]) -> Iterator[str]:
    top = module.partition(".")[0]
    if not top:
        yield "a relative import: write the whole name"
    elif top in {"os", "sys"} and set(names) & {"environ", "environb", "getenv", "putenv", "path"} - (
        {"path"} if top == "os" else set()
    ):
        yield f"imports {', '.join(names)} from {top}: write {top}.NAME, which the other rules see"
    elif top == "dataclasses" and not names:
        yield "imports dataclasses whole: import the name, which the other rules see"
    elif top not in LIBRARIES and top not in sys.stdlib_module_names and top not in PACKAGES:
        yield f"{top} is in no row of LIBRARIES"
    elif top in LIBRARIES and not path.startswith(LIBRARIES[top]):
        yield f"{top} is imported outside {', '.join(LIBRARIES[top])}"


def file_complaints(files: Mapping[str, str]) -> list[str]:
    """Return the rule violations in the files of a commit, given as a mapping from path to text."""
    folders = {str(PurePosixPath(path).parent) for path in files if path.endswith(".py")}
    # If some are missing, pytest imports tests/node as `node`, which shadows the package.
    wrong = [f"{folder}: no __init__.py" for folder in sorted(folders) if f"{folder}/__init__.py" not in files]
    for path, text in files.items():
        lines = text.splitlines() if MACHINE.search(text) or REGISTRY.search(text) else ()
        for number, line in enumerate(lines, 1):
            if match := MACHINE.search(line) or REGISTRY.search(line):
                wrong.append(f"{path}:{number}: names a machine's path or a package registry: {match[0]}")
    return wrong


def imported_test_modules(path: str, text: str) -> list[str]:
    """Return a complaint for each test module that a module imports, or names for a child process to import or run."""
    names = list[str]()
    for item in ast.walk(ast.parse(text)):
        match item:
            case ast.Import(names=aliases):
                names += [alias.name for alias in aliases]
            case ast.ImportFrom(module=module, names=aliases, level=level):
                package = PurePosixPath(path).parts[:-level] if level else ()
                names += [".".join(filter(None, (*package, module, alias.name))) for alias in aliases]
            case ast.Constant(value=str(string)):
                names.append(re.sub(r"\bfrom (\S+) import (?:\w+, )*(?=test_)", r"\1.", string))
            case _:
                pass
    imported = sorted({module for name in names for module in TEST_MODULE.findall(name)})
    return [f"{path}: imports {module}: move what they share to a support module" for module in imported]


def our_files() -> dict[str, str]:
    """Return the tracked files and the new ones that are not ignored, or nothing outside a git checkout."""
    git = shutil.which("git")
    if git is None:
        return {}
    command = [git, "-c", f"safe.directory={ROOT}", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    listing = subprocess.run(command, check=False, cwd=ROOT, capture_output=True).stdout.decode()
    paths = [ROOT / name for name in listing.split("\0") if name]
    return {path.relative_to(ROOT).as_posix(): path.read_text(errors="replace") for path in paths if path.is_file()}


def modules() -> dict[str, str]:
    paths = [path for package in PACKAGES for path in sorted((ROOT / package).rglob("*.py"))]
    return {path.relative_to(ROOT).as_posix(): path.read_text() for path in paths}


def test_modules_follow_the_rules() -> None:
    sources = modules()
    assert {f"{package}/__init__.py" for package in PACKAGES} <= sources.keys()
    assert not (wrong := complaints(sources)), "\n".join(wrong)


def test_every_stateful_dataclass_of_the_table_exists() -> None:
    defined = {name for text in modules().values() for name in re.findall(r"^ *class (\w+)", text, re.MULTILINE)}
    assert STATEFUL.keys() <= defined


def test_committed_files_follow_the_rules() -> None:
    files = our_files()
    if not files:
        pytest.skip("not a git checkout: nothing tells our files from others")
    assert "lucid" in files
    assert not (wrong := file_complaints(files)), "\n".join(wrong)


GOOD: Final = '"""It does one thing."""\n\nimport os\n\nX = os.sep\n'


@pytest.mark.parametrize(
    ("path", "text", "complaint"),
    [
        ("node/a/b/c/d.py", GOOD, "nested deeper"),
        ("node/utils.py", GOOD, "says nothing"),
        ("node/common/a.py", GOOD, "says nothing"),
        ("node/a.py", "X = 1\n", "no module docstring"),
        ("node/a.py", '"""Later."""\n', "without content"),
        ("node/a.py", GOOD + "def f():\n    return 1\n", "f is public and has no docstring"),
        ("node/a.py", GOOD + "class _PeerManager:\n    pass\n", "name the thing it is"),
        ("node/a.py", GOOD + "@dataclass\nclass A:\n    'It.'\n", "without frozen=True, slots=True"),
        (
            "node/a.py",
            GOOD + "@dataclass(frozen=True, slots=False)\nclass A:\n    'It.'\n",
            "without frozen=True, slots=True",
        ),
        ("node/a.py", GOOD + "import dataclasses\n", "imports dataclasses whole"),
        ("node/a.py", GOOD + "import sys\nsys.path.append('')\n", "touches sys.path"),
        ("node/a.py", GOOD + "from sys import path\n", "from sys"),
        ("node/a.py", GOOD + "X = os.environ['A']\n", "os.environ outside"),
        ("node/a.py", GOOD + "X = os.getenv('A')\n", "os.getenv outside"),
        ("node/a.py", GOOD + "from os import environ\n", "from os"),
        ("node/a.py", GOOD + "X = desk.home.path / 'chain'\n", "ask Home"),
        ("node/a.py", GOOD + "X = store / 'data.mdb'\n", "ask node/store"),
        ("node/web/a.py", GOOD + "X: argparse.Namespace\n", "a Namespace outside"),
        ("node/a.py", GOOD + "fcntl.flock(1, 2)\n", "locks a file itself"),
        ("node/a.py", GOOD + "from fcntl import lockf\n", "locks a file itself"),
        ("node/a.py", GOOD + "X = time.time_ns() // 1_000_000\n", "converts the wall clock itself"),
        ("node/a.py", GOOD + "X = time.time() * 1000\n", "converts the wall clock itself"),
        ("node/a.py", GOOD + "print(1)\n", "prints outside"),
        ("node/a.py", GOOD + "try:\n    f()\nexcept Exception:\n    g()\n", "catches every exception"),
        ("node/a.py", GOOD + "try:\n    f()\nexcept:\n    raise E\n", "catches every exception"),
        ("node/a.py", GOOD + "from . import b\n", "a relative import"),
        ("node/a.py", GOOD + "import requests.api\n", "requests is in no row"),
        ("node/a.py", GOOD + "import lmdb\n", "lmdb is imported outside"),
        ("node/sessions/a.py", GOOD + "import argparse\n", "argparse is imported outside"),
        ("consensus/a.py", GOOD + "from trio import sleep\n", "trio is imported outside"),
        (
            "pipeline/a.py",
            GOOD + "def _f():\n    from cryptography.hazmat import x\n",
            "cryptography is imported outside",
        ),
    ],
)
def test_each_rule_for_modules_fires(path: str, text: str, complaint: str) -> None:
    wrong = complaints({path: text})
    assert len(wrong) == 1
    assert complaint in wrong[0]


KEPT: Final = """
import lmdb
from os import path

@dataclass(frozen=True, slots=True)
class Thing:
    "A thing."

@dataclass
class Journal:
    "In the table."

@dataclass
class _State:
    hour: int

try:
    f()
except BaseException:
    g()
    raise
"""


def test_conforming_module_has_no_violations() -> None:
    assert complaints({"node/store/a.py": GOOD + KEPT}) == []
    assert (
        complaints({"node/home/data_directory.py": GOOD + "X = os.environ\n", "node/cli.py": GOOD + "print(1)\n"}) == []
    )


@pytest.mark.parametrize(
    ("path", "text", "complaint"),
    [
        ("tests/x/test_a.py", "", "tests/x: no __init__.py"),
        ("README.md", "see /" + "work/main/x", "README.md:1: names"),
        ("README.md", "\n`/" + "home/me/x`", "README.md:2: names"),
        ("lucid", "pip -i https://py" + "pi.org/simple", "lucid:1: names"),
        ("lucid", "https://files.python" + "hosted.org/x", "lucid:1: names"),
    ],
)
def test_each_rule_for_files_fires(path: str, text: str, complaint: str) -> None:
    wrong = file_complaints({path: text})
    assert len(wrong) == 1
    assert complaint in wrong[0]


def test_no_module_imports_a_test_module() -> None:
    sources = {path.relative_to(ROOT).as_posix(): path.read_text() for path in sorted((ROOT / "tests").rglob("*.py"))}
    suspects = {path: text for path, text in (sources | modules()).items() if re.search(r"(?<!def )\btest_", text)}
    wrong = [complaint for path, text in suspects.items() for complaint in imported_test_modules(path, text)]
    assert not wrong, "\n".join(wrong)


@pytest.mark.parametrize(
    "text",
    [
        "import tests.node.NAME",
        "from tests.node.NAME import home",
        "from tests.node import hints, NAME as other",
        "from .NAME import home",
        "def f():\n    from tests.node.NAME import home",
        "script = 'from tests.node.NAME import home'",
        "script = 'from tests.node import NAME'",
        "command = [python, '-m', 'tests.node.NAME']",
    ],
)
def test_import_of_a_test_module_is_reported(text: str) -> None:
    assert imported_test_modules("tests/node/b.py", text.replace("NAME", "machines")) == []
    (complaint,) = imported_test_modules("tests/node/b.py", text.replace("NAME", "test_a"))
    assert "imports tests.node." + "test_a:" in complaint


@pytest.mark.extended
def test_shell_scripts_are_executable_and_pass_shellcheck() -> None:
    scripts = [ROOT / "lucid", ROOT / ".ci" / "run"]
    assert all(os.access(script, os.X_OK) for script in scripts)
    assert scripts[0].read_text().startswith("#!/bin/sh\n")
    shellcheck = shutil.which("shellcheck")
    if shellcheck is None:
        pytest.fail("shellcheck is not installed")
    checked = subprocess.run([shellcheck, *scripts], check=False, capture_output=True, text=True)
    assert checked.returncode == 0, checked.stdout


def test_no_installed_package_shadows_ours() -> None:
    owners = packages_distributions()
    for name in PACKAGES:
        spec = find_spec(name)
        assert spec is not None
        assert spec.origin is not None
        assert Path(spec.origin).is_relative_to(ROOT)
        assert set(owners.get(name, ())) <= {"lucid-node"}


def test_text_files_do_not_depend_on_the_locale() -> None:
    calls = [
        f"{path.relative_to(ROOT)}:{call.lineno}"
        for package in PACKAGES
        for path in (ROOT / package).rglob("*.py")
        if "_text(" in (text := path.read_text())
        for call in ast.walk(ast.parse(text))
        if isinstance(call, ast.Call)
        and getattr(call.func, "attr", "") in {"read_text", "write_text"}
        and len(call.args) == (call.func.attr == "write_text")
        and "encoding" not in {keyword.arg for keyword in call.keywords}
    ]
    assert calls == []


def test_no_two_modules_import_each_other() -> None:
    """import-linter's contracts leave out imports for types, and cover only some packages."""
    graph = grimp.build_graph("consensus", "pipeline", "node", "netsim", cache_dir=None)
    imports = {(module, other) for module in graph.modules for other in graph.find_modules_directly_imported_by(module)}
    assert len(imports) > 5_000
    assert sorted(pair for pair in imports if pair[0] < pair[1] and pair[::-1] in imports) == []
