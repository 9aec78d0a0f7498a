"""docs/internals/formats.md lists every record, enumeration and vector exactly as the program reads and writes it."""

import ast
import re
import types
from collections.abc import Iterator
from dataclasses import fields, is_dataclass
from enum import IntEnum
from importlib import import_module
from pathlib import Path
from typing import Annotated, Any, Union, get_args, get_origin, get_type_hints

import pytest

from consensus.ids import Millis
from consensus.records import Added, Between, Most, Size
from node.net.host import TABLES
from node.store.redo import LOGGED

ROOT = Path(__file__).parent.parent
FOLDER = ROOT / "docs/internals/formats"
PARTS = ["docs/internals/formats.md", *sorted(f"docs/internals/formats/{page.name}" for page in FOLDER.iterdir())]
SPECIFICATION = "\n".join((ROOT / name).read_text() for name in PARTS)
PAGES = (*PARTS, "docs/reference/python.md", "tests/vectors/README.md")


def number(value: int) -> str:
    """Format a limit as the page does: 4096, 2^20, 2^20−1."""
    for rest, text in ((0, ""), (1, "−1")):
        if (whole := value + rest) > 1 << 16 and whole & (whole - 1) == 0:
            return f"2^{whole.bit_length() - 1}{text}"
    return str(value)


def spelled(hint: Any) -> str:
    """Format a field's type as the page does."""
    limits: tuple[Any, ...] = ()
    while hint is not Millis:
        if get_origin(hint) is Annotated:
            hint, *more = get_args(hint)
            limits += tuple(limit for limit in more if limit != Added())
        elif hasattr(hint, "__supertype__"):
            hint = hint.__supertype__
        else:
            break
    if get_origin(hint) in (Union, types.UnionType):
        (inner,) = (arm for arm in get_args(hint) if arm is not type(None))
        return f"{spelled(Annotated[(inner, *limits)] if limits else inner)} or null"
    if get_origin(hint) is tuple:
        (most,) = [f" ≤ {number(limit.count)}" for limit in limits] or [""]
        return f"[{spelled(get_args(hint)[0])}]{most}"
    unit = {bytes: "B", str: "chars"}.get(hint, "")
    match limits:
        case (Size(size), *_):
            return f"{size} {unit}"
        case (Most(count), *_):
            return f"≤ {number(count)} {unit}"
        case (Between(low, high), *_):
            return f"{low}…{number(high)}"
        case _:
            return {Millis: "ms", int: "u64", bytes: "bytes", str: "text"}.get(hint) or hint.__name__.lstrip("_")


def parts(kind: Any) -> Iterator[type]:
    """Return the enumerations that a record's fields use."""
    for hint in get_type_hints(kind).values():
        todo = [hint]
        while todo:
            one = todo.pop()
            todo += get_args(one)
            if isinstance(one, type) and issubclass(one, IntEnum):
                yield one


def versioned() -> Iterator[type]:
    """Return every record class of the program, that is, each dataclass with a version."""
    for path in sorted(
        path for package in ("consensus", "pipeline", "node") for path in (ROOT / package).rglob("*.py")
    ):
        if "VERSION:" not in (text := path.read_text()):
            continue
        for item in ast.parse(text).body:
            if isinstance(item, ast.ClassDef) and any(
                isinstance(one, ast.AnnAssign) and ast.unparse(one.target) == "VERSION" for one in item.body
            ):
                module = ".".join(path.relative_to(ROOT).with_suffix("").parts)
                yield getattr(import_module(module), item.name)


def record(kind: Any) -> str:
    """Format a record as the page does, without remarks: `Vote 1 {voter: 32 B, …}`."""
    hints = get_type_hints(kind, include_extras=True)
    marks = {name: "?" if Added() in get_args(hint) else "" for name, hint in hints.items()}
    whole = ", ".join(f"{field.name}{marks[field.name]}: {spelled(hints[field.name])}" for field in fields(kind))
    return f"{kind.__name__.lstrip('_')} {kind.VERSION} {{{whole}}}"


def enumeration(kind: type[IntEnum]) -> str:
    """Format an enumeration as the page does: `Closer = 0 EPHEMERAL, 1 IDENTITY`."""
    return f"{kind.__name__} = {', '.join(f'{one.value} {one.name}' for one in kind)}"


def shown() -> list[str]:
    """Return the page's records and enumerations, one per line and without remarks."""
    blocks = []
    for block in re.findall(r"```record\n(.*?)```", SPECIFICATION, re.S):
        lines = [re.sub(r"(?<=\S)  .*", "", line).strip() for line in block.splitlines() if line]
        text = ", ".join(lines).replace("{, ", "{").replace(", }", "}")
        blocks += re.findall(r"\w+ \d+ \{.*?\}|\w+ = \d+ \w+(?:, \d+ \w+)*", text)
    return blocks


def test_page_lists_exactly_the_records_of_the_program() -> None:
    kinds = [kind for kind in versioned() if is_dataclass(kind)]
    assert len(kinds) > 70
    expected = {record(kind) for kind in kinds} | {enumeration(one) for kind in kinds for one in parts(kind)}
    page = shown()
    assert sorted(page) == sorted(expected)


def test_page_names_golden_vectors_of_each_format() -> None:
    folder = ROOT / "tests" / "vectors"
    ours = {path.name for path in folder.iterdir() if re.search(r"_v\d+(\.json)?$", path.name)}
    assert len(ours) > 30
    page = SPECIFICATION
    assert [name for name in sorted(ours) if name.removesuffix(".json") not in page] == []


def test_page_lists_every_store_table() -> None:
    page = SPECIFICATION
    section = page.partition("## Store")[2].partition("## Session index")[0]
    tables = {*re.findall(r"`(\w+)`", " ".join(re.findall(r"^\| (.+?) \|", section, re.M)))}
    assert {*LOGGED, *TABLES} <= tables


def slugs(page: Path) -> set[str]:
    """Return the link anchors of a page's headings."""
    headings = re.findall(r"^#+ (.+)$", page.read_text(), re.M)
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


@pytest.mark.parametrize("name", PAGES)
def test_linked_and_named_files_exist(name: str) -> None:
    page = ROOT / name
    links = re.findall(r"\]\(([^)#:]*)#?([^)]*)\)", page.read_text())
    assert links
    for file, heading in links:
        linked = page.parent / file if file else page
        assert linked.exists(), file
        assert not heading or heading in slugs(linked), heading
    named = [
        ROOT / path for path in re.findall(r"`((?:consensus|pipeline|node|netsim|tests)/[\w/.]+)`", page.read_text())
    ]
    assert [path for path in named if not path.exists() and not path.with_suffix(".py").exists()] == []
