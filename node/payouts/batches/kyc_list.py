"""Reads the compliance officer's list of identity (KYC) checks, as people type it and spreadsheets export it.

A row approves its account only on positive evidence: a status that says so or, in a list without a status column, a
reference to identity documents. Anything else leaves the account unpaid, which the next batch can correct.
"""

import csv
import io
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import zip_longest
from typing import Final, NamedTuple
from unicodedata import normalize

from consensus.ids import Address
from node.exits import UsageError
from node.tron.addresses import parse
from node.value_parsers import decode_text, line

_SHOWN: Final = 60
_ADDRESS: Final = r"(?:T[0-9A-Za-z]{24,44}|0[xX][0-9A-Za-z]{24,44}|(?:41)?[0-9a-fA-F]{40})\b"
"""Text that is meant as an address, even if it is mistyped."""
_ACCOUNT_CELL: Final = re.compile(rf"[\"'`<(]*({_ADDRESS})[\"'`>).]*(?:[\s;,|:]+(.*))?", re.DOTALL)
_DELIMITER: Final = re.compile(rf"(?m)^sep=([\t;,|])|{_ADDRESS}[\"' ]*([\t;,|])|([\t;,|])[\"' ]*{_ADDRESS}")


def _words(text: str) -> re.Pattern[str]:
    return re.compile(rf"(?<![^\W\d_])(?:{'|'.join(text.split())})(?![^\W\d_])", re.IGNORECASE)


_YES: Final = _words(
    "approved accepted verified passed pass cleared confirmed valid ok okay yes y true ✓ ✔ ✅ "
    "genehmigt freigegeben bestanden bestätigt verifiziert ja wahr"
)
_NO: Final = _words(
    r"reject\w* den(?:y|ied) declin\w* refus\w* fail\w* pending waiting await\w* expired revoked suspended blocked "
    r"banned blacklist\w* sanctioned fraud\w* fake forged invalid incomplete missing unknown unclear withdrawn "
    r"cancel\w* (?:un|dis)(?:approved|verified|confirmed|checked|seen|readable) (?:re)?submit\w* requested required "
    r"outstanding processing progress review hold todo tbd tbc not never without mismatch \w{1,9}n['’]t "
    r"to\sbe needs? needed lost stolen no(?![\s.:#]{0,4}\w{0,9}\d) "
    r"abgelehnt ausstehend abgelaufen gesperrt ungültig unvollständig offen fehl\w* nicht kein\w* "
    r"nein prüfung rechazad[oa] pendiente refusé\w* rejeté\w* attente rejeitad[oa] pendente отклон\w* отказ\w* ❌ ✗ ✘"
)
"""Words that withhold approval wherever they stand. "No" before a number abbreviates "number"."""
_BLANK: Final = re.compile(r"[\W_0]*|n/?a|#n/a|n|no|nein|none|null|nil|nan|false|falsch", re.IGNORECASE)
_BARE_NO: Final = _words("no n nein false falsch")
_VETO_HEADING: Final = _words(r"reject\w* denied blocked banned revoked expired pending sanctioned abgelehnt gesperrt")
"""Headings under which any entry but "no" withholds approval."""
_STATUS_HEADING: Final = _words(
    "status state result decision outcome verdict approved approval verified passed ok ergebnis entscheidung "
    "genehmigt freigegeben geprüft"
)
_DETAIL_HEADING: Final = _words("by at on date time am von datum")
"""Words that make a heading such as "approved by" describe something other than the status."""
_REFERENCE_HEADING: Final = _words(r"ref reference papers documents? referenz dokumente? ausweis")
_ACCOUNT_HEADING: Final = _words("account konto")
_DOCUMENT: Final = _words(
    "passport id card licen[cs]e permit documents? papers file folder case ref reference seen (?:personal)?ausweis "
    "reisepass"
)
_DATE: Final = re.compile(r"\b(?:\d{4}[-./]\d\d?[-./]\d\d?|\d\d?[-./]\d\d?[-./]\d{2,4})(?:[ T]\d\d?:[\d:]+)?\b")


class KycList(NamedTuple):
    """The accounts in a list of identity checks."""

    approved: dict[Address, str]
    """Each approved account with the reference to its identity documents."""
    withheld: dict[Address, str]
    """Each other account with the reason, such as `line 3 says 'REJECTED'`."""


class _Row(NamedTuple):
    number: int
    account: Address
    cells: dict[int, str]
    """The other cells by column."""
    reference: str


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
    statuses = _status_columns(headings, rows)
    kyc = KycList({}, {})
    for row in rows:
        if (doubt := _doubt(row, headings, statuses)) is not None:
            kyc.withheld.setdefault(row.account, f"line {row.number} {doubt}")
            kyc.approved.pop(row.account, None)
        elif row.account not in kyc.withheld:
            kyc.approved[row.account] = row.reference
    return kyc


def _status_columns(headings: Sequence[str], rows: Sequence[_Row]) -> set[int]:
    """Return the columns whose heading names a status, or else those in which some row says "approved"."""
    named = {
        at for at, text in enumerate(headings) if _STATUS_HEADING.search(text) and not _DETAIL_HEADING.search(text)
    }
    used = {at for row in rows if len(row.cells) > 1 for at, cell in row.cells.items() if _YES.fullmatch(cell)}
    return named or used - {at for at, text in enumerate(headings) if _VETO_HEADING.search(text)}


def _doubt(row: _Row, headings: Sequence[str], statuses: Collection[int]) -> str | None:
    """Return why a row does not approve its account, or None."""
    filled = {column: cell for column, cell in row.cells.items() if not _BLANK.fullmatch(cell) or _YES.fullmatch(cell)}
    return (
        _objection(row, filled, headings, statuses)
        or _wrong_status(row, statuses)
        or _missing_evidence(row, filled, headings, statuses)
    )


def _objection(row: _Row, filled: Collection[int], headings: Sequence[str], statuses: Collection[int]) -> str | None:
    """Quote the first cell that withholds approval."""
    for column, cell in row.cells.items():
        heading = headings[column] if column < len(headings) else ""
        if _VETO_HEADING.search(heading):
            if column in filled:
                return f"says {cell[:_SHOWN]!r} under {heading[:_SHOWN]!r}"
        elif _BARE_NO.fullmatch(cell):
            if not statuses:  # beside a status, it answers another question
                return f"says {cell!r}"
        elif _NO.search(cell) or cell.endswith("?"):
            return f"says {cell[:_SHOWN]!r}"
    return None


def _wrong_status(row: _Row, statuses: Collection[int]) -> str | None:
    for column in sorted(statuses):
        if not _YES.fullmatch((status := row.cells.get(column, "")).rstrip(".!\ufe0f")) and status != "1":
            return f"has the status {status[:_SHOWN]!r}, not 'approved'" if status else "has no status"
    return None


def _missing_evidence(
    row: _Row, filled: Mapping[int, str], headings: Sequence[str], statuses: Collection[int]
) -> str | None:
    references = {column for column, heading in enumerate(headings) if _REFERENCE_HEADING.search(heading)}
    if not filled or (references and not references & filled.keys()):
        return "has no reference to identity documents"
    evidence = _DATE.sub("", " ".join(filled[column] for column in filled if column in (references or filled)))
    if statuses or _YES.fullmatch(evidence.strip()) or _DOCUMENT.search(evidence) or re.search(r"\d", evidence):
        return None
    return f"says {row.reference[:_SHOWN]!r}, which names no document: add its number, or a column with the status"


def _table(text: str, name: str) -> tuple[list[str], list[_Row]]:
    """Return the column headings, if there are any, and the rows. Raises UsageError for a row without an account."""
    separator = _DELIMITER.search(text)
    delimiter = "," if separator is None else separator[separator.lastindex or 0]
    headings = list[str]()
    rows = list[_Row]()
    for number, saved in _records(text, delimiter, name):
        cells = [normalize("NFKC", line(cell)).strip("\"' ") for cell in saved]
        if not any(map(str.isalnum, "".join(cells))) or cells[0].startswith(("#", "sep=")):
            continue
        has_account = any(map(_ACCOUNT_CELL.fullmatch, cells))
        if not has_account and not rows:
            if sum(map(bool, cells)) > 1:  # otherwise it is a title
                headings = [" ".join(pair).strip() for pair in zip_longest(headings, cells, fillvalue="")]
        elif has_account or cells[0]:
            try:
                rows.append(_row(number, saved, cells, headings, delimiter))
            except UsageError as error:
                raise UsageError(f"line {number} of {name}: {error}") from error
    return headings, rows


def _row(number: int, saved: list[str], cells: Sequence[str], headings: Sequence[str], delimiter: str) -> _Row:
    """Split a record into its account and the rest. `cells` is the normalised form of `saved`. Raises UsageError."""
    accounts = {column: match for column, cell in enumerate(cells) if (match := _ACCOUNT_CELL.fullmatch(cell))}
    named = [column for column in accounts if column < len(headings) and _ACCOUNT_HEADING.search(headings[column])]
    at = min(named or accounts, default=0)
    account = parse(accounts[at][1] if accounts else cells[0])
    others = {column: cell for column, cell in enumerate(cells) if column != at}
    rest = saved[:at] + saved[at + 1 :]
    if accounts and (tail := accounts[at][2]):  # separated from the account by something else than the delimiter
        others[max(len(cells), len(headings)) if others else at + 1] = tail
        rest.insert(at, tail)
    return _Row(number, account, others, line(delimiter.join(rest)).strip(f"\"' {delimiter}"))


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
