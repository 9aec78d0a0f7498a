"""Typed, pasted and saved values parse unambiguously, or are rejected with the value and a fix."""

import codecs
import os
import unicodedata
from argparse import ArgumentTypeError
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.text.amounts import format_amount
from node.text.value_parsers import (
    account,
    chunk_bytes,
    coins,
    decode_text,
    dollars,
    dollars_or_all,
    duration,
    file_name,
    fps,
    key,
    line,
    offer_or_file,
    period,
    quota,
    screen,
    session,
    session_or_file,
    setting,
    size,
    withdrawal,
)

KEY = "3dac3c75" * 8
NOW = datetime(2026, 12, 19, 10, 30, tzinfo=UTC)
TEXTS = st.text(st.characters(codec="utf-8", exclude_categories=("Cc", "Cs", "Cn", "Co")), max_size=60).filter(
    lambda text: "\ufeff" not in text
)


@given(TEXTS)
def test_text_is_decoded_from_utf_8_and_utf_16_with_bom(text: str) -> None:
    assert decode_text(text.encode()) == text
    assert decode_text(codecs.BOM_UTF8 + text.encode()) == text
    for mark, order in ((codecs.BOM_UTF16_LE, "utf-16-le"), (codecs.BOM_UTF16_BE, "utf-16-be")):
        assert decode_text(mark + text.encode(order)) == text


@pytest.mark.parametrize(
    "text", ["correct horse\r\n", "Grüße, Ärger", "привет, лошадь", "привет", "a", 'fps = 30\n[a]\nx = "y"']
)
@pytest.mark.parametrize("order", ["utf-16-le", "utf-16-be"])
def test_utf_16_without_bom_is_detected(text: str, order: str) -> None:
    assert decode_text(text.encode(order)) == text


def test_undecodable_bytes_are_rejected() -> None:
    with pytest.raises(ValueError, match="save it as UTF-8"):
        decode_text(b"gr\xfcn!")
    with pytest.raises(ValueError, match="save it as UTF-8"):
        decode_text(bytes(range(0x80, 0xC0)))


def test_binary_data_is_not_mistaken_for_another_encoding() -> None:
    with pytest.raises(ValueError, match=r"^it contains binary data, not text$"):
        decode_text(b"\xa7av\x01ckdfhargon2id")


def test_line_normalises_unicode_and_whitespace() -> None:
    for typed in (
        "Grüße an Zoë",
        unicodedata.normalize("NFD", "Grüße an Zoë"),
        " Grüße\u00a0an\u202fZoë \t",
        "\ufeffGrüße an\u200b Zoë\r",
    ):
        assert line(typed) == "Grüße an Zoë"


@given(TEXTS)
def test_line_normalisation_is_idempotent(text: str) -> None:
    assert line(line(text)) == line(text)


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("90", 90),
        ("90s", 90),
        ("5m", 300),
        ("2h", 7200),
        ("1.5", 1.5),
        ("1e3", 1000),
        ("5 min", 300),
        ("5\u00a0Min.", 300),
        ("2H", 7200),
        ("90 sec", 90),
        ("1h30m", 5400),
        ("1h30", 5400),
        ("1 h 30 min", 5400),
        ("1:30", 90),
        ("1:02:03", 3723),
        ("90:00", 5400),
        ("1,5 h", 5400),
        ("0.5h", 1800),
        ("2 days", 172_800),
        ("90 days", 7_776_000),
        ("1 week", 604_800),
    ],
)
def test_durations_are_parsed(text: str, seconds: float) -> None:
    assert duration(text) == seconds


@pytest.mark.parametrize(
    "text",
    [
        "",
        "soon",
        "0",
        "-5",
        "nan",
        "inf",
        "5x",
        "1:75",
        "1:2:3:4",
        "h",
        "5 m 3 q",
        "1,500 s",
        "1e99",
        "m5",
        "s",
        "5 min ago",
        "9" * 400,
    ],
)
def test_invalid_duration_error_has_value_and_fix(text: str) -> None:
    with pytest.raises(ArgumentTypeError, match=r"write|take") as refused:
        duration(text)
    assert text.partition(" ")[0][:50] in str(refused.value)


@pytest.mark.parametrize("text", ["0.5", "1500 MB", "1001 TB"])
def test_refused_gigabytes_name_the_fix(text):
    with pytest.raises(ArgumentTypeError, match="number of gigabytes: write a whole number"):
        quota(text)


def test_sizes_and_numbers_are_parsed() -> None:
    wanted = {"16000000": 16_000_000, "16 MB": 16_000_000, "16MiB": 16 << 20, "1.5 GB": 1_500_000_000, "64k": 64_000}
    assert {text: size(text) for text in wanted} == wanted
    assert (quota("50"), quota("50 GB"), quota("1 TB"), quota("0")) == (50, 50, 1000, 0)
    assert chunk_bytes("65536:131072") == (65536, 131072)
    assert chunk_bytes("8 MB:16 MB") == (8_000_000, 16_000_000)
    assert chunk_bytes("5000") == (5000, 10_000)
    assert (fps("30"), fps("30 fps"), fps(" 30\n"), setting("slot_s = 60")) == (30, 30, 30, ("slot_s", 60))


@pytest.mark.parametrize(
    ("read", "text"),
    [
        (quota, "500 MB"),
        (quota, "2000000"),
        (quota, "much"),
        (quota, "1,500"),
        (size, "16 apples"),
        (size, ""),
        (chunk_bytes, "1:2"),
        (chunk_bytes, "9:"),
        (fps, "0"),
        (fps, "61"),
        (fps, "ten"),
        (setting, "slot_s"),
        (setting, "slot_s=x"),
    ],
)
def test_invalid_number_is_rejected_with_fix(read: object, text: str) -> None:
    with pytest.raises(ArgumentTypeError, match=r"write|LOW:HIGH"):
        read(text)  # type: ignore[operator]


@pytest.mark.parametrize(
    "text",
    [
        KEY,
        f" {KEY}",
        f"{KEY}\r\n",
        KEY.upper(),
        f"0x{KEY}",
        f"0X{KEY.upper()}",
        f"{KEY[:32]} {KEY[32:]}",
        " ".join(KEY[at : at + 4] for at in range(0, 64, 4)),
        ":".join(KEY[at : at + 2] for at in range(0, 64, 2)),
        f"  signer   {KEY}",
        f"signer: {KEY}",
        f"\u200e{KEY}",
        f'"{KEY}"',
        f"identity={KEY}",
    ],
)
def test_key_is_parsed_from_any_pasted_form(text: str) -> None:
    assert key(text) == KEY


@pytest.mark.parametrize("text", ["", KEY[1:], KEY + "0", KEY[:-1] + "g", "signer", KEY + " " + KEY])
def test_incomplete_or_malformed_key_is_rejected(text: str) -> None:
    with pytest.raises(ArgumentTypeError, match="64 hex digits"):
        key(text)


@pytest.mark.parametrize(
    ("text", "wanted"),
    [
        ("3dac3c75", "3dac3c75"),
        ("3DAC3C75", "3dac3c75"),
        ("3dac3c75…", "3dac3c75"),
        ("3dac3c75...", "3dac3c75"),
        (f"{KEY}\n", KEY),
        ("3dac3c753dac  2026-11-23 10:22:11 UTC  sealed        3    0/9", "3dac3c753dac"),
        (f"Recording session {KEY}", KEY),
        (f"  session  {KEY}", KEY),
        ("Check it: lucid-node verify 3dac3c75", "3dac3c75"),
        ("0x3dac3c75", "3dac3c75"),
        ("zzzz", "zzzz"),
        ("abc", "abc"),
        ("./gone.tar", "./gone.tar"),
        ("", ""),
    ],
)
def test_session_id_is_extracted_from_pasted_text(text: str, wanted: str) -> None:
    assert session(text) == wanted


def test_file_names_are_unquoted_and_expanded(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    (tmp_path / "Grüße 1.tar").touch()
    wanted = str(tmp_path / "Grüße 1.tar")
    for typed in (
        "~/Grüße 1.tar",
        f"'{wanted}'",
        f"“{wanted}”",
        f"{wanted}\n",
        f"file://{tmp_path}/Gr%C3%BC%C3%9Fe%201.tar",
        f'"{wanted}" ',
    ):
        assert file_name(typed) == wanted, typed
    assert file_name("new.mp4") == "new.mp4"
    assert file_name("") == ""
    assert file_name("-") == "-"
    os.mkdir("~")
    assert file_name("~") == "~", "a name that is there is taken as it is"
    (tmp_path / "cafe").touch()
    assert session_or_file("cafe") == "cafe"
    assert session_or_file("cafe1") == "cafe1"
    assert session_or_file("CAFE1…") == "cafe1"
    assert session_or_file("~/Grüße 1.tar") == wanted
    assert offer_or_file("LUCID-PAIR:ABC") == "LUCID-PAIR:ABC"


def day(text: str) -> int:
    return round(datetime.fromisoformat(text + "+00:00").timestamp() * 1000)


@pytest.mark.parametrize(
    ("text", "first", "last"),
    [
        ("2026-12-01", "2026-12-01T00:00", "2026-12-02T00:00"),
        ("1.12.2026", "2026-12-01T00:00", "2026-12-02T00:00"),
        ("31/12/2025", "2025-12-31T00:00", "2026-01-01T00:00"),
        ("12/31/2025", "2025-12-31T00:00", "2026-01-01T00:00"),
        ("today", "2026-12-19T00:00", "2026-12-20T00:00"),
        ("Yesterday", "2026-12-18T00:00", "2026-12-19T00:00"),
        ("2026-12", "2026-12-01T00:00", "2027-01-01T00:00"),
        ("2026-12-01 14:30", "2026-12-01T14:30", "2026-12-01T14:31"),
        ("2026-12-01T14:30+01:00", "2026-12-01T13:30", "2026-12-01T13:31"),
        ("7 days", "2026-12-12T10:30", "2026-12-12T10:30"),
        ("2h ago", "2026-12-19T08:30", "2026-12-19T08:30"),
        ("2026-11-01..2026-11-30", "2026-11-01T00:00", "2026-12-01T00:00"),
        ("2026-12-01 14:30:05 UTC", "2026-12-01T14:30:05", "2026-12-01T14:30:06"),
    ],
)
def test_date_is_parsed_as_time_range(text: str, first: str, last: str) -> None:
    assert period(text, NOW) == (day(first), day(last))


def test_ambiguous_date_error_shows_both_readings() -> None:
    with pytest.raises(ArgumentTypeError, match="write 2024-01-02 or 2024-02-01"):
        period("01/02/2024", NOW)


@pytest.mark.parametrize(
    "text",
    [
        "",
        "soon",
        "31/31/2024",
        "2026-13",
        "2026-12-05..2026-12-01",
        "32.1.2026",
        "5",
        "29.2.2025",
        "0/0/0000",
        "99999 weeks",
    ],
)
def test_invalid_date_is_rejected_with_fix(text: str) -> None:
    with pytest.raises(ArgumentTypeError, match=r"write|take"):
        period(text, NOW)


@given(st.text(max_size=80) | st.text("0123456789:.,/- abcdefhmsx", max_size=40))
def test_arbitrary_text_is_parsed_or_rejected(text: str) -> None:
    for read in (duration, size, quota, chunk_bytes, fps, key, setting, session, lambda text: period(text, NOW)):
        with suppress(ArgumentTypeError):
            read(text)


def test_account_address_length_and_checksum_are_validated() -> None:
    written = "0x5aAeb6053F3E94C9b9A09f33669435E7Ef1BeAed"
    for text in (written, written.lower(), f" {written[2:]}\n", written[2:].upper()):
        assert account(text) == written[2:].lower()
    for text in ("0x5aAeb6053F3E94C9b9A09f33669435E7Ef1BeAee", written[:-1], "", "0x" + "g" * 40):
        with pytest.raises(ArgumentTypeError, match="copy"):
            account(text)


def test_amounts_are_exact() -> None:
    assert [coins(text) for text in ("0.05", "1", "0,1", "0.000000000000000001")] == [5 * 10**16, 10**18, 10**17, 1]
    assert [dollars(text) for text in ("12.50", "0,1 USDT", "0.000001", "0,123")] == [12_500_000, 10**5, 1, 123_000]
    assert dollars("500 trx", "trx") == 500_000_000
    for text in ("1,234,567.5", "1.234.567,5", "1 234 567,50", "1'234'567.5", "1234567.5"):
        assert dollars(text) == 1_234_567_500_000
    with pytest.raises(ArgumentTypeError, match="100,000 could be 100000 or "):
        dollars("100,000")
    assert dollars_or_all(" ALL ") is None
    texts = ("12,5", "all", "20 TRX", "all trx")
    assert [withdrawal(text) for text in texts] == [
        ("usdt", 12_500_000),
        ("usdt", None),
        ("trx", 20_000_000),
        ("trx", None),
    ]
    assert dollars("1.000,50") == dollars("1,000.50") == 1_000_500_000
    for text in ("1,000", "0", "0.0000001", "-5", "all", "500 trx", "1,23,456", "1,234.567,8"):
        with pytest.raises(ArgumentTypeError):
            dollars(text)
    for text in ("-1", "1e3", "0.0000000000000000001", "", "ten"):
        with pytest.raises(ArgumentTypeError, match=r"such as 0\.05"):
            coins(text)


@pytest.mark.parametrize(
    ("text", "spellings"),
    [
        ("100.000", "100000 or 100"),
        ("1,000 USDT", "1000 or 1"),
        ("2.500", "2500 or 2.5"),
        ("12.345", "12345 or 12.3450"),
        ("1000.000", "1000000 or 1000"),
    ],
)
def test_ambiguous_amount_is_refused_with_spellings_that_are_accepted(text: str, spellings: str) -> None:
    with pytest.raises(ArgumentTypeError, match=f" {spellings}(:|$)"):
        dollars(text)
    assert all(dollars(one) > 0 for one in spellings.split(" or "))


@given(st.integers(1, 10**12), st.sampled_from([1, 1000, 10**5]))
def test_printed_amount_is_read_back(number: int, scale: int) -> None:
    assert dollars(format_amount(number * scale)) == number * scale


@pytest.mark.parametrize(
    "text", ["1280x720", " 1280 X 720\n", "1280\u00a0× 720", "1280*720", "\ufeff1280, 720", "1280 720"]
)
def test_screen_size_is_parsed_in_all_notations(text: str) -> None:
    assert screen(text) == (1280, 720)


@pytest.mark.parametrize(
    "text", ["", "1280", "1280x", "x720", "12x7", "1280x720x24", "1280x99999", "-1280x720", "1e3x720"]
)
def test_invalid_screen_size_error_shows_example(text: str) -> None:
    with pytest.raises(ArgumentTypeError, match="such as 1280x720"):
        screen(text)
