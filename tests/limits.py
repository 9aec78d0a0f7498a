"""Finds the limits in the source: constants by their names, bounds on record fields, and literal cuts."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).parent.parent
FOLDERS: Final = ("consensus", "pipeline", "node", "contracts/src", "contracts/tron/src")
BUILT: Final = ("pipeline/proofs/page/verify.html", "node/sharing/page/viewer.html")
WORDS: Final = (
    *("MAX", "MOST", "LIMIT", "CAP", "QUOTA", "KEPT", "KEEP", "HELD", "REMEMBERED", "RECENT"),
    *("SHOWN", "LISTED", "LOOKED", "PAGE", "NEWEST", "YOUNGEST", "BURST"),
    *("LIFE", "LIVES", "LIFETIME", "LASTS", "EXPIRES", "EXPIRY", "TTL", "LINK", "LOGIN"),
)
"""A number is a limit if one of these is a word of its name, or if it is a field of a class named …Limits."""
_CUT: Final = re.compile(r"\[:\d{3,}\]|\[-\d{3,}:\]|\.slice\(0, \d{2,}\)|(?<![\w?])(?:maxlen|limit)=(?!1\b)\d+")
_DECLARED: Final = re.compile(r"\b([A-Z][A-Z0-9_]+) = \d")


def limits_in(path: str, text: str) -> set[str]:
    """Name the limits of one file as NAME, Class.field, or the text of a cut such as [:100]."""
    cuts = {cut.replace(" ", "") for cut in _CUT.findall(re.sub(r"(?<=\d)_(?=\d)", "", text))}
    if path.endswith(".py"):
        return cuts | {*_assigned(ast.parse(text).body, "")}
    return cuts | {name for name in _DECLARED.findall(text) if _is_limit_name(name)}


def source_limits() -> set[tuple[str, str]]:
    """Find the path and the name of every limit in the product's source."""
    files = [file for folder in FOLDERS for file in (ROOT / folder).rglob("*")]
    suffixes = {".py", ".js", ".mjs", ".ts", ".html", ".sol"}
    paths = [file.relative_to(ROOT).as_posix() for file in files if file.suffix in suffixes]
    return {(path, name) for path in paths if path not in BUILT for name in limits_in(path, (ROOT / path).read_text())}


def _assigned(body: list[ast.stmt], owner: str) -> Iterator[str]:
    for item in body:
        match item:
            case ast.ClassDef(bases=bases) if not any("Enum" in ast.unparse(base) for base in bases):
                yield from _assigned(item.body, f"{item.name}.")
            case ast.Assign(targets=[target], value=value) | ast.AnnAssign(target=target, value=value):
                is_tuning = owner.endswith("Limits.")
                for name in (one.id for one in ast.walk(target) if isinstance(one, ast.Name)):
                    if _has_literal_bound(item) or (_is_number(value) and (is_tuning or _is_limit_name(name))):
                        yield owner + name
            case _:
                pass


def _is_limit_name(name: str) -> bool:
    return not {*name.upper().split("_")}.isdisjoint(WORDS)


def _is_number(value: ast.expr | None) -> bool:
    """Check for arithmetic on numbers and other constants."""
    match value:
        case ast.Constant(value=number):
            return type(number) in {int, float} and number != 0  # zero is where a counter starts
        case ast.BinOp(left=left, right=right):
            return _is_number(left) and _is_number(right)
        case ast.UnaryOp(operand=operand):
            return _is_number(operand)
        case ast.Tuple(elts=items):
            return bool(items) and all(map(_is_number, items))
        case ast.Name(id=name):
            return name.isupper()
        case _:
            return False


def _has_literal_bound(item: ast.stmt) -> bool:
    """Check for Most(…) or Between(…) with plain numbers; a bound that names a constant counts as that constant."""
    return any(
        isinstance(call, ast.Call)
        and ast.unparse(call.func) in {"Most", "Between"}
        and not any(isinstance(part, ast.Name) for part in ast.walk(call.args[-1]))
        for call in ast.walk(item)
    )
