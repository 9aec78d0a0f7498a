"""The page of unattended access: who may use it, what its forms do, and where secrets appear."""

import re
from dataclasses import replace
from html import unescape
from typing import Any

import pytest
import trio

from node.access.calls import APPLY
from node.access.devices import DesktopChoice, DeviceDesktop, Factor, load_record
from node.access.managing.overview import access_overview, client_key_text
from node.admin_log.files import LogFiles
from node.admin_log.writer import AdminLog
from node.control.server import ControlServer
from node.exits import UnavailableError
from node.sharing.managing.running_share import RunningShare
from node.web.accounts import ROLES, Scope
from tests.node.access.machine import add
from tests.node.access.owner_commands import save_grant, stored
from tests.node.web.clients import Operator, csrf_of, new_code, signed_in
from tests.node.web.feeds import logged
from tests.node.web.shared_desktops import DESK, LISTED

LOGIN = DeviceDesktop(DesktopChoice.LOGIN)
DEVICE = {"name": "<b>phone", "desktop": "login", "right mouse": "1"}
PROMOTION = {"session": DESK["session"], "node": LISTED["node"], "lasts": "1d"}
GRANTS = ("on", "add", "change", "restart", "link", "rename", "confirm", "address", "promote")


def shown(kind: str, page: str) -> list[str]:
    return re.findall(f'<code class="{kind}">(.*?)</code>', page)


async def test_only_an_operator_with_a_new_code_grants_access(ann: Operator) -> None:
    client, added = ann.client, add(ann.home, desktop=LOGIN)
    (ann.home.access_confirmed / added.device.id).unlink()
    before = ann.home.access.read_bytes(), access_overview(ann.home)
    fields = DEVICE | PROMOTION | {"name": "laptop", "new_name": "other", "do": "new"}
    for path in GRANTS:
        for wrong in ({"code": "000"}, {"csrf": "forged"}):
            status, page = await ann.post(f"/access/{path}", fields | wrong)
            assert (status, added.link.text() in page) == (403, False), path
    token = {"authorization": f"Bearer {ann.accounts.issue_token('ann', frozenset(Scope))}"}
    assert (await client.get("/access", headers=token)).status_code == 403
    for path in (*GRANTS, "off", "revoke", "revoke-grant"):
        sent = fields | {"code": new_code(ann.home, ann.secret)}
        assert (await client.post(f"/access/{path}", data=sent, headers=token)).status_code == 403, path
    for role in ROLES:
        csrf = await signed_in(client, ann.accounts, role)
        assert (await client.get("/access")).status_code == (200 if role == "operator" else 403)
        for path in GRANTS:
            assert (await client.post(f"/access/{path}", data=fields | {"csrf": csrf})).status_code == 403, path
    assert (ann.home.access.read_bytes(), access_overview(ann.home)) == before


async def test_a_new_device_has_the_form_s_values_and_its_secrets_are_shown_once(ann: Operator) -> None:
    await ann.post("/policies", {"name": "office", "cover": "xterm"})
    _, page = await ann.post("/access/add", DEVICE | {"lasts": "2h"})
    _, second = await ann.post(
        "/access/add", {"name": "tablet", "desktop": "login", "factor": "totp", "policy": "office"}
    )
    _, third = await ann.post("/access/add", {"name": "server", "desktop": "login", "node": "AB" * 32})
    record = load_record(ann.home)
    phone, tablet, server = record.devices
    assert (phone.rights, phone.desktop, phone.expires - phone.added) == (("mouse",), LOGIN, 7_200_000)
    assert (phone.factor, server.credential) == (Factor.PASSWORD, "ab" * 32)
    assert (shown("link", page), "can do whatever you can, and can reach" in page) == (
        [record.link(phone).text()],
        True,
    )
    assert (shown("totp", second), phone.policy, tablet.policy is None) == ([tablet.credential], None, False)
    assert shown("link", third) == [f"lucid-node machines add NAME '{record.link(server).text()}'"]
    listed = (await ann.client.get("/access")).text
    assert ("&lt;b&gt;phone" in listed, "<b>phone" in listed) == (True, False)
    log = "".join(file.read_text() for file in LogFiles(ann.home.admin_log).segments())
    (password,) = shown("password", page)
    for secret in (password, tablet.credential, record.link(phone).text().partition("#")[2]):
        assert secret not in listed + log
    details = {"name": "<b>phone", "rights": "mouse", "desktop": "login"}
    assert ("account:ann", "add device", "succeeded", details) in logged(ann.home.path)
    _, again = await ann.post("/access/link", {"name": "<b>phone"})
    assert (shown("link", again), password in again) == (shown("link", page), False)


@pytest.mark.parametrize(
    ("fields", "error"),
    [
        ({"name": " "}, "printable characters"),
        ({"desktop": "any"}, "must be one of"),
        ({"lasts": "soon"}, "Enter a duration"),
        ({"node": "xyz"}, "Node: "),
        ({"node": "ab" * 32, "factor": "totp"}, "one second factor"),
        ({"no_sandbox": "1"}, "concern a virtual desktop"),
        ({"start": "startxfce4"}, "concern a virtual desktop"),
        ({"desktop": "virtual", "account": "root"}, "can read the keys"),
        ({"policy": "../vault"}, "no such policy"),
    ],
)
async def test_a_mistake_keeps_the_form_and_the_code(ann: Operator, fields: dict[str, str], error: str) -> None:
    code = {"code": new_code(ann.home, ann.secret), "csrf": csrf_of(await ann.client.get("/access"))}
    refused = await ann.client.post("/access/add", data=DEVICE | code | fields)
    assert (refused.is_client_error, error in refused.text, load_record(ann.home)) == (True, True, None)
    assert 'name="right mouse" value="1" checked' in refused.text
    assert (await ann.client.post("/access/add", data=DEVICE | code)).status_code == 200


async def test_a_password_is_shown_although_the_listener_does_not_respond(
    ann: Operator, monkeypatch: pytest.MonkeyPatch
) -> None:
    def hang(_home: object) -> None:
        raise UnavailableError("no response")

    monkeypatch.setattr("node.access.managing.overview.apply_changes", hang)
    _, page = await ann.post("/access/add", DEVICE)
    assert (len(shown("password", page)), "No response." in page, "/access/off" in page) == (1, True, True)


async def test_devices_and_the_address_are_changed(ann: Operator) -> None:
    added = add(ann.home, desktop=LOGIN)
    (ann.home.access_confirmed / added.device.id).unlink()
    assert "/access/confirm" in (await ann.client.get("/access")).text
    await ann.post("/access/on", {})
    await ann.post("/access/confirm", {"name": "laptop"})
    await ann.post("/access/rename", {"name": "laptop", "new_name": "old laptop"})
    overview = access_overview(ann.home)
    assert (overview["on"], [(row["name"], row["state"]) for row in overview["devices"]]) == (
        True,
        [("old laptop", "active")],
    )
    assert f"sudo lucid-node --home {ann.home.path} access on" in (await ann.client.get("/access")).text
    _, page = await ann.post("/access/address", {"do": "client-auth on"})
    record = load_record(ann.home)
    assert (record.address, shown("client-key", page)) == (added.link.address, [client_key_text(record.client_key)])
    await ann.post("/access/address", {"do": "client-auth off"})
    _, page = await ann.post("/access/address", {"do": "new"})
    record = load_record(ann.home)
    assert (record.address == added.link.address, record.client_key) == (False, b"")
    assert shown("link", page) == [record.link(added.device).text()]


async def test_rights_follow_whose_device_it_is_unless_they_are_chosen(ann: Operator) -> None:
    for name, fields in enumerate(({"user": "owner"}, {"user": "guest"}, {"user": "owner", "custom": "1"})):
        await ann.post("/access/add", DEVICE | {"name": str(name), "desktop": "virtual", "factor": "totp"} | fields)
    rows = [(row["owner"], len(row["rights"]), row["sandbox"]) for row in access_overview(ann.home)["devices"]]
    assert rows == [(True, 6, False), (False, 3, True), (True, 1, True)]


async def test_change_form_keeps_what_is_not_touched(ann: Operator) -> None:
    fields = {"name": "pc", "desktop": "virtual", "factor": "totp", "user": "owner", "lasts": "1d", "ask": "1"}
    await ann.post(
        "/access/add", fields | {"idle": "90s", "storage": "1GiB", "app": "xterm -T hunter2", "layout": "de"}
    )
    before = stored(ann.home)
    assert (before.idle_s, before.needs_admission) == (90, True)
    assert before.desktop == DeviceDesktop(application="xterm -T hunter2", layout="de", storage_bytes=1 << 30)
    page = (await ann.client.get("/access")).text
    form = page.partition('action="/access/change"')[2].partition("</form>")[0]
    sent = dict(re.findall(r'name="([^"]+)" value="([^"]*)" (?:checked|type="text")', form)) | {"name": "pc"}
    assert ((await ann.post("/access/change", sent))[0], stored(ann.home), "hunter2" in page) == (200, before, False)
    _, page = await ann.post("/access/change", sent | {"right copy": "", "no_expiry": "1", "factor": "totp"})
    assert stored(ann.home) == replace(
        before, rights=before.rights[1:], expires=None, credential=shown("totp", page)[0]
    )
    assert (await ann.post("/access/restart", {"name": "pc"}))[0] == 303


async def test_each_form_names_what_it_acts_on(ann: Operator) -> None:
    (ann.home.access_confirmed / add(ann.home, totp=True).device.id).unlink()
    forms = dict(re.findall(r'action="/access/(\w+)"(.*?)</form>', (await ann.client.get("/access")).text, re.DOTALL))
    for path in ("confirm", "link", "change", "rename", "revoke"):
        assert 'type="hidden" name="name" value="laptop"' in forms[path], path
    assert 'name="do" value="client-auth on"' in forms["address"]


async def test_grant_is_listed_and_revoked(ann: Operator) -> None:
    revoked, kept = save_grant(ann.home, b"g" * 32), save_grant(ann.home, b"h" * 32)
    for status in (303, 404):
        assert (await ann.post("/access/revoke-grant", {"agreement": revoked, "code": ""}))[0] == status
    page = (await ann.client.get("/access")).text
    assert (revoked in page, kept in page) == (False, True)


async def test_access_is_ended_without_a_code_or_the_log(ann: Operator, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_arguments: object) -> None:
        raise OSError(28, "full")

    add(ann.home, desktop=LOGIN)
    await ann.post("/access/on", {})
    sent = {"csrf": await signed_in(ann.client, ann.accounts), "name": "laptop"}
    monkeypatch.setattr(AdminLog, "append", fail)
    revoked = await ann.client.post("/access/revoke", data=sent, follow_redirects=True)
    assert "until you replace the address" in revoked.text
    await ann.client.post("/access/off", data=sent)
    overview = access_overview(ann.home)
    assert (overview["on"], overview["devices"]) == (False, [])


async def test_a_guest_is_promoted_from_the_guest_list(ann: Operator, monkeypatch: pytest.MonkeyPatch) -> None:
    guest = LISTED | {"rights": ["mouse"], "by_link": True}
    ann.node.shared = [desk := DESK | {"guest_list": [guest], "policy": []}]
    offers = list[Any]()

    class Share:
        async def describe(self) -> dict[str, Any]:
            return desk

        async def offer_device(self, offer: Any) -> None:
            offers.append(offer)

    async def find(_home: object, session: str) -> Share:
        assert session == DESK["session"]
        return Share()

    async def apply(_request: object) -> dict[str, object]:
        return {"published": True, "problem": "", "visits": {}, "desktops": []}

    monkeypatch.setattr(RunningShare, "find", find)
    monkeypatch.setattr("node.access.managing.promotion.find_login", lambda: {"DISPLAY": DESK["display"]})
    monkeypatch.delenv("NOTIFY_SOCKET", raising=False)
    form = (await ann.client.get("/remote")).text.partition('action="/access/promote"')[2].partition("</form>")[0]
    sent = dict(re.findall(r'type="hidden" name="(\w+)" value="(.*?)"', form)) | {"lasts": "1d"}
    await ann.post("/access/on", {})
    assert "access is not running" in (await ann.post("/access/promote", sent))[1]
    listener = ControlServer(ann.home.access_local)
    listener.register(APPLY, apply)
    async with trio.open_nursery() as nursery:
        await nursery.start(listener.serve)
        _, page = await ann.post("/access/promote", sent)
        nursery.cancel_scope.cancel()
    (device,), (offer,) = load_record(ann.home).devices, offers
    assert (device.rights, device.expires - device.added) == (("mouse",), 86_400_000)
    assert ("may return as “Bob ababab”" in page, "A guest is connected" in page) == (True, True)
    assert (offer["password"] in page, offer["link"] in page) == (False, False)
    monkeypatch.setattr("node.web.pages.remote.is_headless_service", lambda: True)
    in_service = unescape((await ann.client.get("/remote")).text)
    assert ("/access/promote" in in_service, "lucid-node access promote abab" in in_service) == (False, True)


async def test_page_warns_of_a_lockout_and_of_a_revoked_device_s_account(ann: Operator) -> None:
    for name in ("phone", "tablet"):
        add(
            ann.home, name, totp=True, desktop=DeviceDesktop(account="nobody", is_sandboxed=False), needs_admission=True
        )
    assert "is your own device" not in (await ann.client.get("/access")).text
    fields = {"user": "owner", "ask": "1", "desktop": "login", "name": "laptop"}
    status, page = await ann.post("/access/add", fields)
    assert (status, "“laptop” is your own device" in page) == (200, True)
    assert f"<code>{access_overview(ann.home)['devices'][-1]['transfers']}</code>" in page
    status, page = await ann.post("/access/revoke", {"name": "phone", "code": ""})
    assert status == 200
    for text in ("cron jobs", "--expiredate 1 nobody", "also locks out tablet", "until you replace the address"):
        assert text in page
