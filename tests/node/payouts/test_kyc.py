"""The compliance officer's list, as spreadsheets save it."""

from dataclasses import replace

import pytest

from node.exits import UsageError
from node.payouts.batches.kyc import conceal, kyc_hash
from node.payouts.batches.kyc_list import decode_list, read_kyc_list, template
from node.tron.addresses import parse
from node.wallet.vault import Secrets, open_vault, seal_vault
from tests.node.payouts.payer import NETWORK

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
    "text",
    [
        "#,account,papers,rejected\n1,{0},passport 1,yes\n2,{1},passport 2,no",
        "account,papers,approved on\n{0},passport 1,",
        "account,papers,KYC\n{0},passport 1,0",
        "cuenta;documento;estado\n{0};pasaporte 1;denegado",
        "applicantId,externalUserId,reviewAnswer\n5f3a91,{0},RED",
        "member,name,wallet\n1,A,{0}",
        "account,balance,due\n{0},1000,12.5",
        "account,rejected\n{0},case 17",
        "wallet,balance\n{0},1000",
        "{0},passport 1,denied",
        "{0},passport 1\npassport 2,{1}",
        *(
            f"{{0}},passport 7\n{{1}}{rest}"
            for rest in (",0", ",-", ",#N/A", ",RED", " denegado", ",yes", ",却下 2026-05-01")
        ),
        *(f"{{0}},{cell}" for cell in ("passport 8 (expired)", "ＲＥＪＥＣＴＥＤ 2", "passport 8?", "NOT approved 2")),
    ],
)
def test_list_of_any_other_form_is_refused_with_the_form(text: str) -> None:
    with pytest.raises(UsageError, match="account,reference,status"):
        read_kyc_list(text.format(ANN, BOB), "list")


@pytest.mark.parametrize(
    ("heading", "ann", "bob"),
    [
        ("account;papers;KYC status", "P7;Approved", "P8;"),
        ("account;papers;kyc_status", "P7;yes", "P8;0"),
        ("account;papers;approved", "P7;TRUE", "P8;FALSE"),
        ("account;papers;status", "P7;OK", ";OK"),
        ("account;name;state;reference;status", "Hold;Texas;P7;approved", "Bob;Ohio;P8;pending"),
        ("account;reference;status;second check", "P7;verified;approved", "P8;verified;denegado"),
        ("cuenta;documento;estado", "P7;approved", "P8;denegado"),
        ("account;reference", "P7", ""),
        ("", "P7;approved", "P8;approved?"),
        ("", "P7;approved", f"P8;approved\n{BOB};P8;revoked"),
        ("", "P7;approved", f"P8;revoked\n{BOB};P8;approved"),
    ],
)
@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_only_an_affirmative_status_approves(heading: str, ann: str, bob: str, encoding: str) -> None:
    data = f"{heading}\r\n{ANN};{ann}\r\n{BOB};{bob}\r\n".encode(encoding)
    kyc = read_kyc_list(decode_list(data, "list"), "list")
    assert (kyc.approved, [*kyc.withheld]) == ({parse(ANN): "P7"}, [parse(BOB)])
    assert kyc.withheld[parse(BOB)].startswith(("line 3 ", "line 4 "))


@pytest.mark.parametrize("name", ["Ann", "approved", "rejected", "=1+1", "007", 'Müller; "Bob", ok)', BOB, "# 4711"])
def test_template_approves_nobody_until_it_is_filled_in_whatever_the_names(name: str) -> None:
    text = decode_list(template([parse(ANN), parse(BOB)], {parse(ANN): name}), "list")
    assert name.replace('"', '""') in text.splitlines()[1]
    with pytest.raises(UsageError, match="has not been filled in"):
        read_kyc_list(text, "list")
    filled = text.replace(",,", ",passport 7,approved", 1)
    without_headings = filled.partition("\n")[2]
    without_names = f"account,reference,status\n{ANN},passport 7,approved\n{BOB},,\n"
    for listed in (filled, without_headings, without_names):
        assert read_kyc_list(listed, "list").approved == {parse(ANN): "passport 7"}
    assert not read_kyc_list(text.replace(",,", ",passport 7,", 1), "list").approved


def test_hash_needs_a_secret_that_survives_rotation_and_export() -> None:
    keys, plain = Secrets.generate(), kyc_hash(NETWORK, parse(ANN), "passport 7")
    rotated = replace(keys, masters=(*keys.masters, bytes(32)), account_key=b"a" * 32, former=(keys.account_key,))
    restored = open_vault(seal_vault(rotated, None), None)
    hashes = [conceal(NETWORK, one.kyc_secret, plain) for one in (keys, restored, Secrets.generate())]
    assert hashes[0] == hashes[1] not in {hashes[2], plain}


def test_windows_encoding_is_read_and_a_workbook_is_refused() -> None:
    text = f"Name;Konto;Status\nJörg;{ANN};approved\nRené;{BOB};ungültig"
    assert read_kyc_list(decode_list(text.encode("cp1252"), "list"), "list").approved == {parse(ANN): "Jörg"}
    with pytest.raises(UsageError, match="as CSV"):
        decode_list(b"PK\x03\x04\x14\x00\x08\xe3\x91", "list")
    with pytest.raises(UsageError, match="line 1 of list cannot be read"):
        read_kyc_list(f'{ANN},"{"x" * 200_000}', "list")
