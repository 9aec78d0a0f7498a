"""The compliance officer's list, as spreadsheets save it."""

import pytest

from node.exits import UsageError
from node.payouts.batches.kyc_list import decode_list, read_kyc_list
from node.tron.addresses import parse

ANN = "TR7NHqjeKQxGTCi8q8ZY4pL8otSzgjLj6t"
BOB = "TJRabPrwbZy45sbavfcjinPJC18kjpRTv8"


@pytest.mark.parametrize(
    "text",
    [
        f"{ANN}\tpassport 7",
        f'"account","papers"\r\n"{ANN}","passport 7"\r\n"",""\r\n',
        f"sep=;\naccount;papers\n{ANN};passport 7\n;\n",
        f"\n# seen in May\nTRC20 address, papers\n{ANN} , passport 7",
        f"Identity checks;\n;\nTRON account of the node operator;papers\r{ANN};passport 7",
        f"| account | papers |\n|---|---|\n| {ANN} | passport 7 |",
        f"papers,account\npassport 7,0x{parse(ANN).hex()}",
        f"{ANN}   passport 7",
    ],
)
def test_list_parses_the_same_in_every_format(text: str) -> None:
    assert read_kyc_list(text, "list").approved == {parse(ANN): "passport 7"}


@pytest.mark.parametrize(("text", "number"), [(f"{ANN[:-1]},passport", 1), (f"{ANN},passport\nBob,passport", 2)])
def test_line_without_a_valid_account_is_reported_by_number(text: str, number: int) -> None:
    with pytest.raises(UsageError, match=f"line {number} of list"):
        read_kyc_list(text, "list")


@pytest.mark.parametrize(
    "rest",
    [
        *("", ",", ',""', ", -", ",n/a", ",#N/A", ",0", ",?", ",no", ",FALSE", ",no papers", ",NOT approved"),
        *(",REJECTED", " rejected", ";Pending", ",passport 8 (expired)", ",passport 8,denied", ",passport 8,no"),
        *(",in_review", ",abgelehnt", ",odrzucony", ",却下 2026-05-01", ",passport 8,❌", ',"passport 8\nrejected"'),
        *(",approved?", ",passport 8 to be verified", ",almost approved", ",ＲＥＪＥＣＴＥＤ 2"),
        f",passport 8\n{BOB},revoked",
        f",revoked\n{BOB},passport 8",
    ],
)
def test_row_without_positive_evidence_is_not_approved(rest: str) -> None:
    kyc = read_kyc_list(f"{ANN},Passport No. 7\n{BOB}{rest}", "list")
    assert kyc.approved == {parse(ANN): "Passport No. 7"}
    assert kyc.withheld[parse(BOB)].startswith(("line 2 ", "line 3 "))


@pytest.mark.parametrize(
    ("heading", "ann", "bob"),
    [
        ("account;papers;KYC status", "P7;Approved", "P8;"),
        ("account;papers;kyc_status", "P7;1", "P8;0"),
        ("account;papers;status", "P7;✅", "P8;escalated"),
        ("account;papers;status", "P7;OK", ";OK"),
        ("account;status;approved by;PEP", "verified;Eve;no", "verified?;Eve;no"),
        ("account;status;note", "yes;", "yes;revoked in May"),
        ("account;name;papers", "Ann;P7", "Bob 2;"),
        ("account;papers;blocked", "P7;no", "P8;yes"),
        ("Konto;Ausweis;Geprüft", "P7;WAHR", "P8;FALSCH"),
        ("", "P7;approved", "P8;odrzucony"),
    ],
)
@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_columns_are_read_by_their_headings(heading: str, ann: str, bob: str, encoding: str) -> None:
    data = f"{heading}\r\n{ANN};{ann}\r\n{BOB};{bob}\r\n".encode(encoding)
    kyc = read_kyc_list(decode_list(data, "list"), "list")
    assert ([*kyc.approved], [*kyc.withheld]) == ([parse(ANN)], [parse(BOB)])


def test_windows_encoding_is_read_and_a_workbook_is_refused() -> None:
    text = f"Name;Konto;Status\nJörg;{ANN};bestätigt\nRené;{BOB};ungültig"
    assert [*read_kyc_list(decode_list(text.encode("cp1252"), "list"), "list").approved] == [parse(ANN)]
    with pytest.raises(UsageError, match="as CSV"):
        decode_list(b"PK\x03\x04\x14\x00\x08\xe3\x91", "list")
    with pytest.raises(UsageError, match="line 1 of list cannot be read"):
        read_kyc_list(f'{ANN},"{"x" * 200_000}', "list")
