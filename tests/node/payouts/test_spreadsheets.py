"""LibreOffice opens the exports in several locales: amounts are numbers, dates are dates, and names stay text."""

import csv
import re
import subprocess
import xml.etree.ElementTree as ET
from decimal import Decimal
from io import StringIO
from pathlib import Path

import pytest

from consensus.ids import Address
from consensus.rewards.revenue import USDT
from node.exits import UsageError
from node.payouts.batches.kyc_list import decode_list, read_kyc_list, template
from node.payouts.payrolls.payroll import payment_id
from node.text.csv_files import spreadsheet_dialect
from node.web.pages.i18n import Localizer
from tests.node.chain.branches import ME
from tests.node.network_spec.networks import PAYOUTS
from tests.node.payouts.payroll_shell import Shell, name_members
from tests.node.payouts.periods import LATE, OTHER, TERMS, period_end

pytestmark = pytest.mark.component

NAMES = ["=1+1", "007", "1-2", 'Müller; "Bob"', "a;b", "Jan 2", "Mai 2027", "TRUE", "wahr", "1e5", "50%", "-5", "Bob"]
NAMES += ["2 janv.", "3 août", "VRAI"]
MEMBERS = dict(zip([OTHER, LATE, *(Address(bytes([at]) * 20) for at in range(0x90, 0xFF))], NAMES, strict=False))
LANGUAGE_IDS = {"en": 1033, "de": 1031, "fr": 1036, "fr_CH": 4108}
OFFICE, TABLE = (f"{{urn:oasis:names:tc:opendocument:xmlns:{name}:1.0}}" for name in ("office", "table"))
EXPORTS = {"statement": ("treasury", "statement"), "earnings": ("earnings",), "payroll": ("payroll", "show", "1")}


def convert(folder: Path, locale: str, kind: str, names: list[str]) -> None:
    """Import CSV files with the dialog's default separators, and with numbers and dates detected in any form."""
    options = f"--infilter=CSV:44/59/9,34,76,1,,{LANGUAGE_IDS[locale]},false,true"
    command = ["soffice", f"-env:UserInstallation={(folder / 'profile').as_uri()}", "--headless", options]
    subprocess.run(
        [*command, "--convert-to", kind, "--outdir", "out", *names], cwd=folder, check=True, capture_output=True
    )


def read_sheet(file: Path) -> list[dict[str, tuple[str | None, str]]]:
    """Return the type and the value of each cell of a flat OpenDocument spreadsheet, by heading."""

    def cells(row):
        for cell in row:
            assert cell.get(f"{TABLE}formula") is None
            value = cell.get(f"{OFFICE}value") or cell.get(f"{OFFICE}date-value") or "".join(cell.itertext()).strip()
            yield from [(cell.get(f"{OFFICE}value-type"), value)] * int(cell.get(f"{TABLE}number-columns-repeated", 1))

    headings, *rows = (list(cells(row)) for row in ET.parse(file).iter(f"{TABLE}table-row"))
    return [{heading: cell for (_, heading), cell in zip(headings, row, strict=True)} for row in rows]


@pytest.mark.parametrize("locale", LANGUAGE_IDS)
def test_libreoffice_reads_what_a_script_reads(tmp_path, monkeypatch, locale):
    shell = Shell(tmp_path, monkeypatch)
    name_members(shell.home, MEMBERS)
    shell.tron.payments = [(period_end(1) + 5, PAYOUTS.router, payment_id(TERMS.network, 1, ME), 58 * USDT + 1)]
    shell.tron.others = [(period_end(2), account, PAYOUTS.treasury, 1_234_000) for account in MEMBERS]
    for name, words in EXPORTS.items():
        shell.run(*words, "--csv", str(tmp_path / f"{name}.plain"))
        shell.run(*words, "--csv", str(tmp_path / f"{name}.csv"), "--locale", locale)
    convert(tmp_path, locale, "fods", [f"{name}.csv" for name in EXPORTS])
    sheets = {name: read_sheet(tmp_path / "out" / f"{name}.fods") for name in EXPORTS}
    for name, sheet in sheets.items():
        plain = list(csv.DictReader(StringIO((tmp_path / f"{name}.plain").read_text())))
        for row, written in zip(sheet, plain, strict=True):
            for heading, text in written.items():
                kind, value = row[heading]
                if heading != "member" and text.lstrip("-").replace(".", "").isdecimal():
                    assert (kind, Decimal(value)) == ("float", Decimal(text)), (name, heading)
                elif text:
                    assert (kind, value) == ("date" if heading == "date" else "string", text), (name, heading)
    assert {row["member"][1].removeprefix("'") for row in sheets["statement"]} >= {*NAMES}
    end = [row["kind"][1] for row in sheets["statement"]].index("closing")
    *amounts, closing = (Decimal(row["usdt"][1]) for row in sheets["statement"][: end + 1])
    assert sum(amounts) == closing


def test_swiss_spreadsheets_get_points_and_semicolons():
    assert {spreadsheet_dialect(locale) for locale in ("de_CH", "fr-CH", "it_CH", "de_LI")} == {(".", ";")}


def test_download_follows_a_browser_for_which_there_is_no_translation():
    localizer = Localizer("fr-FR,fr;q=0.9,en;q=0.5")
    assert (localizer.language, str(localizer.preferred)) == ("en", "fr_FR")


def test_the_kyc_list_has_a_byte_order_mark_and_carriage_returns_only_for_a_locale():
    names = {OTHER: "Müller"}
    assert re.fullmatch("account,reference,status,member\nT\\w+,,,.member: Müller.\n", template(names, names).decode())
    for_spreadsheet = template(names, names, "de")
    assert for_spreadsheet.startswith(b"\xef\xbb\xbfaccount;reference;status;member\r\n")
    filled = decode_list(for_spreadsheet.replace(b";;;", b";passport 7;approved;"), "list")
    assert read_kyc_list(filled, "list").approved == {OTHER: "passport 7"}


def test_the_kyc_list_survives_being_saved_by_libreoffice(tmp_path):
    (tmp_path / "people.csv").write_bytes(template(MEMBERS, MEMBERS).replace(b",,,", b",passport 7,approved,"))
    convert(tmp_path, "de", "csv:Text - txt - csv (StarCalc):59,34,1", ["people.csv"])
    saved = decode_list((tmp_path / "out" / "people.csv").read_bytes(), "list")
    assert ";(member: =1+1)" in saved
    assert read_kyc_list(saved, "list").approved == dict.fromkeys(MEMBERS, "passport 7")


@pytest.mark.parametrize("locale", ["german", "", "de,en"])
def test_an_unknown_locale_is_refused(tmp_path, monkeypatch, locale):
    with pytest.raises(UsageError, match="such as en, de"):
        Shell(tmp_path, monkeypatch).run("earnings", "--csv", "unwritten", "--locale", locale)
