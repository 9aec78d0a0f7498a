"""Refused forms and error pages, and the way back to a page after signing in."""

import re
from html import unescape
from pathlib import Path

import pytest

from node.home.data_directory import Home
from node.jobs.requests import job_request
from node.tron.addresses import parse_recipient
from node.web.accounts import Scope
from node.web.forms.wordings import WORDINGS
from node.web.middleware import BODY_BYTES_MAX
from tests.node.web.clients import PHRASE, Operator, bearer, new_code, served, signed_in

GERMAN = {"accept-language": "de", "accept": "text/html"}


@pytest.mark.parametrize(
    ("path", "fields", "field", "kept"),
    [
        ("/policies", {"name": "Büro <1>", "longest": "soon", "zones": "3"}, "longest", "name"),
        ("/policies", {"name": "Büro <1>", "longest": "soon", "zones": "3"}, "zones", "longest"),
        ("/settings", {"section": "keeping", "retention": "für immer"}, "retention", "retention"),
        ("/settings", {"section": "snapshots", "backup_days": "viele"}, "backup_days", "backup_days"),
        ("/settings/tokens", {"name": "grafana"}, "scopes", "name"),
        ("/settings/accounts", {"name": "ann"}, "name", "name"),
        ("/settings/accounts", {"name": "bob", "passphrase": PHRASE, "again": "other"}, "passphrase", "name"),
        ("/settings/network/create", {"name": "club", "gb": "viel"}, "gb", "name"),
        ("/join", {"invitation": "lucid-join:typo", "gb": "7"}, "invitation", "gb"),
        ("/access/add", {"name": "Laptop", "desktop": "login", "lasts": "bald"}, "lasts", "name"),
    ],
)
async def test_the_reason_is_beside_its_field_in_the_readers_language(
    ann: Operator, path: str, fields: dict[str, str], field: str, kept: str
) -> None:
    ann.client.headers.update(GERMAN)
    status, page = await ann.post(path, fields)
    (reason,) = re.findall(f'(?s)id="refusal-{field}"[^>]*>\\s*<p>(.*?)<', page)
    assert (status, PHRASE in page) == (400, False)
    assert re.search(r"\b(Sie|Dieser|Die)\b", reason)
    assert f'name="{kept}" value="{fields[kept]}"' in page
    before = page.partition(f'id="refusal-{field}"')[0]
    if before.count("<details") > before.count("</details>"):
        assert " open>" in before.rpartition('<details class="fold')[2].partition("<summary")[0]


async def test_forms_show_the_wording_of_the_identifier(ann: Operator, monkeypatch: pytest.MonkeyPatch) -> None:
    async def start_job(request):
        return job_request(request.args)

    async def tron_order(request):
        return parse_recipient(request.args["to"])

    monkeypatch.setenv("DISPLAY", ":987")
    monkeypatch.delenv("WAYLAND_DISPLAY", raising=False)
    ann.node.control.add("start_job", start_job)
    ann.node.control.add("tron_order", tron_order)
    wrong = []
    for path, fields, error_id in (
        ("/payouts/withdraw", {"to": "TR7NHqjeKQxGTCi8q8ZY4pL8otSzgjLj6u"}, "address_checksum"),
        ("/payouts/withdraw", {"to": "TR7NHqje"}, "tron_address_invalid"),
        ("/policies", {"name": "office", "longest": "soon"}, "duration_invalid"),
        ("/access/add", {"name": "Laptop", "desktop": "login", "lasts": "soon"}, "duration_invalid"),
        ("/join", {"invitation": "lucid-join:typo", "gb": "7"}, "invitation_invalid"),
        ("/join", {"gb": "7"}, "network_missing"),
        ("/settings/accounts", {"name": "ann"}, "name_taken"),
        ("/settings/accounts", {"name": "contains a typo"}, "name_invalid"),
        ("/settings/accounts", {"name": "bob", "passphrase": "a", "again": "a"}, "passphrase_too_short"),
        ("/settings/accounts", {"name": "bob", "passphrase": PHRASE, "again": "a"}, "passphrases_differ"),
        ("/settings", {"section": "keeping", "retention": "90d", "version": "old"}, "settings_changed"),
        ("/settings/backups", {"to": f"{ann.home.path}/backup"}, "inside_data_directory"),
        ("/settings/backups", {"to": f"{ann.home.path.parent}/disk/backup"}, "directory_missing"),
        ("/remote/record", {"area": "monitor"}, "monitor_name_missing"),
        ("/remote/record", {"area": "window"}, "window_name_missing"),
        ("/remote/record", {"area": "screen", "area_name": "1"}, "area_missing"),
        ("/remote/record", {"label": "a" * 5000}, "text_too_long"),
        ("/remote/record", {"label": "a\x07b"}, "text_has_controls"),
        ("/remote/share", {"area": "screen", "audit_files": "on"}, "fresh_desktop_required"),
        ("/remote/connect", {"invitation": "lucid-visit:typo"}, "invitation_invalid"),
    ):
        _, page = await ann.post(path, fields)
        shown = re.findall('(?s)class="refusal[^>]*>(.*?)</div>', page)
        if not re.search(WORDINGS[error_id][1].format(count=r"\d+"), "".join(shown)):
            wrong.append((path, error_id, shown))
    assert wrong == []


async def test_the_api_reports_identifier_and_values(tmp_path: Path) -> None:
    async with served(tmp_path) as (client, accounts, _):
        headers = bearer(accounts, Scope.READ_SESSIONS)
        for path, error_id, values in (
            ("/api/v1/log", "scope_missing", {"scope": "read:log"}),
            ("/api/v1/sessions?limit=many", "invalid_field", {"field": "limit"}),
        ):
            body = (await client.get(path, headers=headers)).json()
            assert (body["error_id"], body["error_values"]) == (error_id, values)


async def test_a_confirmation_can_be_sent_again_after_a_wrong_code(ann: Operator) -> None:
    status, page = await ann.post("/payouts/withdraw/yes", {"amount": "12500000", "to": "T1", "code": "000000"})
    form = page.partition('action="/payouts/withdraw/yes"')[2]
    assert (status, 'name="amount" value="12500000"' in form, 'id="refusal-code"' in form) == (403, True, True)


async def test_a_form_from_another_site_is_not_filled_in(ann: Operator) -> None:
    status, page = await ann.post("/settings/tokens", {"csrf": "forged", "name": "planted", "scope pay": "on"})
    assert (status, "planted" in page, "This form is out of date" in page) == (403, False, True)


async def test_error_pages_are_in_the_readers_language(tmp_path: Path) -> None:
    Home(tmp_path).create({})
    async with served(tmp_path) as (client, accounts, _):
        csrf = await signed_in(client, accounts, "observer")
        client.headers.update(GERMAN)
        for answer, title, reason in (
            (await client.get("/nothing"), "Nicht gefunden", "keine Seite"),
            (await client.get("/sessions/123"), "", "Diese Sitzung gibt es nicht"),
            (await client.get("/log"), "Nicht erlaubt", "Ihr Konto darf das nicht"),
            (await client.post("/backups", data={"csrf": csrf}), "Nicht erlaubt", "Ihr Konto darf das nicht"),
            (await client.get("/link/x/y"), "Nicht gefunden", "keine Seite"),
            (await client.post("/keys/drill", content=bytes(BODY_BYTES_MAX + 1)), "Das hat nicht", "zu groß"),
        ):
            shown = unescape(re.sub("(?s)<details.*?</details>", "", answer.text))
            assert (f"<h1>{title}" in shown, reason in shown, 'href="/"' in shown) == (True, True, True), answer.url
            assert re.findall("scope|lucid-node|route", shown) == []


@pytest.mark.parametrize(
    ("wanted", "reached"),
    [
        ("/play/abcd?t=20", "/play/abcd?t=20"),
        *((other, "/") for other in ("//a.example", "/\\a.example", "https://a.example", "/\t/a.example", "/a\nb")),
    ],
)
async def test_signing_in_returns_to_a_page_of_this_site(tmp_path: Path, wanted: str, reached: str) -> None:
    async with served(tmp_path) as (client, accounts, _):
        assert (await client.get("/play/abcd?t=20")).headers["location"] == "/login?next=%2Fplay%2Fabcd%3Ft%3D20"
        secret = accounts.add("ann", "operator", PHRASE.encode())
        sent = {"name": "ann", "passphrase": PHRASE, "code": "", "next": wanted}
        assert f'name="next" value="{reached}"' in (await client.post("/login", data=sent)).text
        sent["code"] = new_code(Home(tmp_path), secret)
        assert (await client.post("/login", data=sent)).headers["location"] == reached


async def test_a_link_from_elsewhere_is_followed_again_unless_it_is_a_download(tmp_path: Path) -> None:
    async with served(tmp_path) as (client, _, _):
        for wanted, site, is_followed in (
            ("/play/abcd?t=20", "cross-site", True),
            ("/play/abcd?t=20", "same-origin", False),
            ("/sessions/abcd/video.mp4", "cross-site", False),
            ("/log/export", "cross-site", False),
        ):
            answer = await client.get("/login", params={"next": wanted}, headers={"sec-fetch-site": site})
            assert answer.headers.get("refresh") == (f"0; url={wanted}" if is_followed else None)
