"""Reads the compliance officer's list of identity (KYC) checks, as people type it and spreadsheets export it.

There are two forms: a list with a status column, and one with exactly an account and a reference in each row. Any other
is refused, because no rule can tell whom it approves.
"""

import csv
import io
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple
from unicodedata import normalize

from consensus.ids import Address
from node.exits import ErrorId, UsageError
from node.text.csv_files import encode_csv
from node.text.value_parsers import decode_text, line
from node.tron.addresses import format_address, parse

HEADINGS: Final = "account,reference,status"
FORM: Final = (
    f"write the line `{HEADINGS}` and then one row per person, such as `ACCOUNT,passport 4711,approved`; "
    "`lucid-node payout attest --template FILE` writes the waiting accounts in this form"
)
_MEMBER: Final = re.compile(r"\(member: .*\)")
"""A name in the template, which is never read. The cell itself says so, because people edit and omit the headings."""
_SHOWN: Final = 60
_ADDRESS: Final = r"(?:T[0-9A-Za-z]{24,44}|0[xX][0-9A-Za-z]{24,44}|(?:41)?[0-9a-fA-F]{40})\b"
"""Text that is meant as an address, even if it is mistyped."""
_ACCOUNT_CELL: Final = re.compile(rf"[\"'`<(]*({_ADDRESS})[\"'`>).]*(?:[\s;,|:]+(.*))?", re.DOTALL)
_DELIMITER: Final = re.compile(rf"(?m)^sep=([\t;,|])|{_ADDRESS}[\"' ]*([\t;,|])|([\t;,|])[\"' ]*{_ADDRESS}")
_STATUS_HEADING: Final = re.compile(r"(?i)(?:kyc[ _-]?)?(?:status|approved)\??")
_REFERENCE_HEADING: Final = re.compile(r"(?i)references?|ref|papers|documents?")
_APPROVED: Final = "approved"
_AFFIRMATIVE: Final = frozenset({_APPROVED, "verified", "yes", "ok", "true"})
_DATE: Final = re.compile(r"\b(?:\d{4}[-./]\d\d?[-./]\d\d?|\d\d?[-./]\d\d?[-./]\d{2,4})(?:[ T]\d\d?:[\d:]+)?\b")
_DOCUMENT: Final = re.compile(r"(?i)[^\W\d_].*\d|\d.*[^\W\d_]|\d{4}|passport|\bid\b")
_VERDICT: Final = re.compile(r"(?i)\?|\b(?:not\b|to be|reject|denied|declin|refus|fail|pending|expired|revoked)")
"""A cell that does not name a document, or that holds a verdict, makes a list without a status column ambiguous."""


class KycList(NamedTuple):
    """The accounts in a list of identity checks."""

    approved: dict[Address, str]
    """Each approved account with the reference to its identity documents."""
    withheld: dict[Address, str]
    """Each other account with the reason, such as `line 3 has no status`."""


class _Row(NamedTuple):
    number: int
    account: Address
    cells: dict[int, str]
    """The other cells that are not empty, by column."""


def template(accounts: Iterable[Address], names: Mapping[Address, str], locale: str | None = None) -> bytes:
    """Return a list for the officer to fill in. As it is, it is refused."""
    members = {account: f"(member: {names[account]})" if account in names else "" for account in accounts}
    rows = [{"account": format_address(account), "member": member} for account, member in members.items()]
    return encode_csv([*HEADINGS.split(","), "member"], rows, locale, line_end="\n" if locale is None else "\r\n")


def clean_reference(text: str) -> str:
    """Return a reference as it is hashed, so that it can be typed again later."""
    return " ".join(normalize("NFKC", line(text)).split()).strip("\"' ")


def decode_list(data: bytes, name: str) -> str:
    """Decode a list in UTF-8, UTF-16, or the Windows encoding of Excel's plain CSV format. Raises UsageError."""
    try:
        return decode_text(data)
    except ValueError as error:
        if re.search(rb"[\x00-\x08]", data):
            raise UsageError(f"{name} is not a text file: save the list of approved accounts as CSV") from error
        return data.decode("cp1252", errors="replace")


def read_kyc_list(text: str, name: str) -> KycList:
    """Parse a list with one account per row. An account is approved only if all its rows are. Raises UsageError."""
    headings, rows = _table(text, name)
    references = {column for column, heading in enumerate(headings) if _REFERENCE_HEADING.fullmatch(heading)}
    statuses = _status_columns(headings, rows)
    if not statuses and (doubt := _why_ambiguous(headings, references, rows)):
        raise UsageError(f"{name} does not say whom it approves, because it has no status column and {doubt}: {FORM}")
    if rows and not any(row.cells for row in rows) and statuses:
        raise UsageError(f"{name} has not been filled in: {FORM}")
    kyc = KycList({}, {})
    references -= statuses
    for row in rows:
        cited = [cell for column, cell in row.cells.items() if column in (references or row.cells.keys() - statuses)]
        objection = next(filter(None, (_objection(row.cells.get(column, "")) for column in sorted(statuses))), "")
        if not (cited or objection) and (references or not statuses):
            objection = "has no reference to identity documents"
        if objection:
            kyc.withheld.setdefault(row.account, f"line {row.number} {objection}")
            kyc.approved.pop(row.account, None)
        elif row.account not in kyc.withheld:
            kyc.approved[row.account] = ", ".join(cited)
    return kyc


def _status_columns(headings: Sequence[str], rows: Sequence[_Row]) -> set[int]:
    """Return the columns that are headed as a status, or in which a row says `approved`."""
    headed = {column for column, heading in enumerate(headings) if _STATUS_HEADING.fullmatch(heading)}
    return headed | {column for row in rows for column, cell in row.cells.items() if cell.casefold() == _APPROVED}


def _objection(status: str) -> str:
    if status.casefold() in _AFFIRMATIVE:
        return ""
    return f"has the status {status[:_SHOWN]!r}, not 'approved'" if status else "has no status"


def _why_ambiguous(headings: Sequence[str], references: set[int], rows: Sequence[_Row]) -> str:
    """Return why a list is not just accounts and references, or an empty string."""
    if len({column for row in rows for column in row.cells}) > 1 or sum(map(bool, headings)) > 2:
        return "more than an account and a reference in a row"
    if headings and not references:
        return "no column headed `reference`"
    for row in rows:
        for cell in row.cells.values():
            if _VERDICT.search(cell) or not _DOCUMENT.search(_DATE.sub("", cell)):
                return f"line {row.number} has {cell[:_SHOWN]!r} in place of a document and its number"
    return ""


def _table(text: str, name: str) -> tuple[list[str], list[_Row]]:
    """Return the column headings, if there are any, and the rows. Raises UsageError for a row without an account."""
    separator = _DELIMITER.search(text)
    delimiter = "," if separator is None else separator[separator.lastindex or 0]
    headings = list[str]()
    rows = list[_Row]()
    for number, saved in _records(text, delimiter, name):
        cells = ["" if _MEMBER.fullmatch(cell) else cell for cell in map(clean_reference, saved)]
        has_account = any(map(_ACCOUNT_CELL.fullmatch, cells))
        is_comment = bool(cells) and cells[0].startswith(("#", "sep=")) and (cells[0] != "#" or has_account)
        if is_comment or not any(map(str.isalnum, "".join(cells))):
            continue
        if not has_account and not rows:
            headings = cells if sum(map(bool, cells)) > 1 else headings  # a single cell is a title
        elif has_account or cells[0]:
            try:
                rows.append(_row(number, cells, headings))
            except UsageError as error:
                raise UsageError(f"line {number} of {name}: {error}", ErrorId.KYC_LINE_INVALID, line=number) from error
    return headings, rows


def _row(number: int, cells: Sequence[str], headings: Sequence[str]) -> _Row:
    """Split a record into its account and the rest. Raises UsageError."""
    accounts = {column: match for column, cell in enumerate(cells) if (match := _ACCOUNT_CELL.fullmatch(cell))}
    named = [column for column in accounts if column < len(headings) and "account" in headings[column].casefold()]
    at = min(named or accounts, default=0)
    account = parse(accounts[at][1] if accounts else cells[0])
    others = {column: cell for column, cell in enumerate(cells) if cell and column != at}
    if accounts and (tail := accounts[at][2]):  # separated from the account by something else than the delimiter
        others[max(len(cells), len(headings)) if others else at + 1] = tail
    return _Row(number, account, others)


def _records(text: str, delimiter: str, name: str) -> Iterator[tuple[int, list[str]]]:
    """Yield each record with the number of its first line."""
    reader = csv.reader(io.StringIO(text, newline=None), delimiter=delimiter)
    number = 1
    try:
        for record in reader:
            yield number, record
            number = reader.line_num + 1
    except csv.Error as error:
        raise UsageError(f"line {number} of {name} cannot be read ({error}): save the list as CSV again") from error
