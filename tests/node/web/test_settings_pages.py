"""The settings pages: who may use them, config.toml, backups, alerts, accounts and tokens."""

import json
import re
import time
from html import unescape
from pathlib import Path

import httpx
import pytest

from consensus.signing import KeyPair
from node.admin_log.files import LogFiles
from node.backup_destinations.settings import connected_destinations
from node.home.disks import mounted_disks
from node.home.settings import SETTINGS
from node.joining.founding import FoundingRequest, create_network
from node.moving.switching import finish_move, next_network
from node.network_spec.network_file import Mode
from node.objectstore.s3_keys import read_keys
from node.sessions.keys.key_calls import EXPORT_KEYS
from node.testbed.doubles.memory_store import MemoryStore
from node.wallet.sign_in_factors import STEP_S, code_at
from node.web.accounts import ROLES, Scope
from node.web.folders import FOLDERS_SHOWN
from node.web.settings.groups import GROUPS
from node.web.settings.network import MEMBERS_SHOWN
from tests.node.alerts.receivers import push_receiver
from tests.node.backup.fake_s3 import KEYS, fake_s3
from tests.node.backup.servers import socks_to
from tests.node.web.clients import PHRASE, Operator, bearer, csrf_of, new_code, signed_in
from tests.node.web.rendering import render
from tests.system.homes import typed
from tests.vectors.stored import FOLDER

PAGES = [
    f"/settings/{name}" for name in ("backups", "alerts", "network", "network/file", "owners", "accounts", "tokens")
]
RECOVERY_CODE = r"\d{5}(?:-\d{5}){4}"


async def new_authenticator(client: httpx.AsyncClient, page: str) -> dict[str, str]:
    """Return the fields with which a form enrols the TOTP secret that its page shows."""
    (secret,) = re.findall(r'name="secret" value="(\w+)"', (await client.get(page)).text)
    return {"secret": secret, "new_code": code_at(secret, int(time.time()) // STEP_S)}


async def test_other_roles_and_all_tokens_are_refused(ann: Operator) -> None:
    client, token = ann.client, bearer(ann.accounts, Scope.READ_SESSIONS, Scope.OPERATE)
    forms = ["", "/restart", "/backups", "/alerts/test", "/accounts", "/tokens", "/tokens/revoke", "/network/create"]
    forms += ["/backups/rename", "/backups/retire", "/backups/login", "/owners"]
    for page in ("/settings", "/settings/account", *PAGES):
        assert (await client.get(page, headers=token)).status_code == 403, page
    for form in (*forms, "/account/recovery"):
        answer = await client.post(f"/settings{form}", headers=token)
        assert (answer.status_code, "not available to API tokens" in answer.text) == (403, True), form
    for role in ROLES.keys() - {"operator"}:
        csrf = await signed_in(client, ann.accounts, role)
        assert (await client.get("/settings")).headers["location"] == "/settings/account"
        assert {(await client.get(page)).status_code for page in PAGES} == {403}
        assert {(await client.post(f"/settings{form}", data={"csrf": csrf})).status_code for form in forms} == {403}


async def test_every_setting_is_shown_except_the_values_of_secrets(ann: Operator) -> None:
    hook = "http://127.0.0.1:9/s3cret"
    assert (await ann.post("/settings/alerts", {"alerts_webhook": hook}))[0] == 303
    assert not re.search(r"\bTRON\b", (await ann.client.get("/settings/advanced")).text)
    assert not re.search(
        "|".join(re.escape(spec.path) for spec in SETTINGS.values()), (await ann.client.get("/settings")).text
    )
    ann.home.network.write_bytes((FOLDER / "anchored_v1" / "network").read_bytes())
    page = "".join([(await ann.client.get(address)).text for address in {group.page for group in GROUPS.values()}])
    assert [key for key in SETTINGS if page.count(f'name="{key}"') != 1] == []
    status, refused = await ann.post("/settings/alerts", {"alerts_webhook": "ftp://s3cret"})
    assert (status, "s3cret" in page + refused) == (400, False)
    await ann.post("/settings/alerts", {"alerts_webhook": "", "alerts_report": "on"})
    assert (ann.home.config().alerts_webhook, ann.home.config().alerts_report) == (hook, True)
    await ann.post("/settings/alerts", {"remove alerts_webhook": "on"})
    assert (ann.home.config().alerts_webhook, ann.home.config().alerts_report) == ("", False)


async def test_only_harmless_settings_are_saved_without_a_code(ann: Operator) -> None:
    assert (await ann.post("/settings", {"section": "store", "quota_gb": "50 GB", "code": ""}))[0] == 303
    status, page = await ann.post("/settings", {"section": "keeping", "retention": "90 days", "code": ""})
    assert (status, 'value="90 days"' in page, page.count('id="refusal-code"')) == (403, True, 1)
    assert (ann.home.config().quota_gb, ann.home.config().retention) == (50, "")
    assert (await ann.post("/settings", {"section": "store", "retention": "90 days"}))[0] == 303
    assert ann.home.config().retention == "90 days"


async def test_invalid_dangerous_and_outdated_changes_are_refused(ann: Operator, tmp_path: Path) -> None:
    before, library = ann.home.settings.read_text(), tmp_path / "uploaded.so"
    library.touch()
    library.chmod(0o666)
    for fields, error in (
        ({"section": "recording", "fps": "99", "sound": "loud"}, "not accepted.*from 1 to 60"),
        ({"section": "nothing"}, "The section must be"),
        ({"section": "tor", "tor_mode": "system"}, "needs tor.control"),
        ({"section": "web", "web_listen": ""}, "out of this browser's reach"),
        ({"section": "store", "store_at": "mongodb://127.0.0.1:1/a"}, "store move"),
        ({"section": "alerts", "alerts_file": str(ann.home.vault)}, "must end in"),
        ({"section": "backup", "backup_to": str(ann.home.chunks)}, "inside Lucid's own folder"),
        ({"section": "wallet", "wallet_pkcs11": str(library)}, "only root can change"),
        ({"section": "keeping", "quota_gb": "77", "version": "earlier"}, "changed meanwhile"),
    ):
        status, page = await ann.post("/settings", fields)
        assert (status, bool(re.search(f'(?s)role="alert".*{error}', page))) == (400, True), fields
    assert 'value="77"' in page
    assert ann.home.settings.read_text() == before
    ann.home.settings.chmod(0o444)
    assert "is read-only for this node" in (await ann.client.get("/settings")).text


async def test_alert_is_sent_to_a_saved_channel(ann: Operator, tmp_path: Path) -> None:
    file = tmp_path / "log" / "alerts.jsonl"
    await ann.post("/settings/alerts", {"alerts_file": str(file)})
    status, page = await ann.post("/settings/alerts/test", {})
    assert (status, "cannot write alerts" in page) == (503, True)
    file.parent.mkdir()
    assert (await ann.post("/settings/alerts/test", {}))[0] == 200
    assert json.loads(file.read_text())["alert"] == "Test"


async def test_alert_reaches_an_https_service_by_an_exit(ann: Operator, monkeypatch: pytest.MonkeyPatch) -> None:
    assert (await ann.post("/settings/alerts", {"alerts_webhook": "https://push.example/s3cret"}))[0] == 303
    folder = ann.home.path
    monkeypatch.setenv("SSL_CERT_FILE", str(folder / "pem"))
    with push_receiver(folder / "pem", "push.example") as service, socks_to(service.port, folder):
        ann.home.tor.mkdir()
        (ann.home.tor / "outside").symlink_to(folder / "socks")
        status, page = await ann.post("/settings/alerts/test", {})
    assert (status, "delivered to push.example:443" in page, "s3cret" in page) == (200, True, False)
    assert [path for path, _, _ in service.posts] == ["/s3cret"]


@pytest.mark.parametrize("warning", ["", "the export cannot restore this node's consensus voting keys"])
async def test_incomplete_key_export_is_marked_in_its_file_name(ann: Operator, warning: str) -> None:
    async def export(_request):
        return {"export": "a2V5cw==", "lacks": warning}

    ann.node.control.register(EXPORT_KEYS, export)
    form = {"csrf": csrf_of(await ann.client.get("/settings/account")), "code": new_code(ann.home, ann.secret)}
    answer = await ann.client.post("/keys/export", data=form | dict.fromkeys(("vault", "passphrase", "again"), PHRASE))
    assert (answer.content, "without-voting-keys" in answer.headers["content-disposition"]) == (b"keys", bool(warning))


async def test_backup_destination_is_saved_only_if_it_works(ann: Operator, tmp_path: Path) -> None:
    directory = {"kind": "directory", "to": str(tmp_path / "disk" / "lucid"), "chunks": "on"}
    assert "Connect its disk" in (await ann.post("/settings/backups", directory))[1]
    (tmp_path / "disk").mkdir()
    assert (await ann.post("/settings/backups", directory | {"code": ""}))[0] == 403
    assert (ann.home.config().backup_to, [*(tmp_path / "disk").iterdir()]) == ("", [])
    assert (await ann.post("/settings/backups", directory))[0] == 303
    assert (ann.home.config().backup_chunks, ann.node.asked) == (True, [{"do": "backup"}])
    with fake_s3() as s3:
        bucket = {"kind": "bucket", "to": s3.url, "access": KEYS.access}
        status, page = await ann.post("/settings/backups", bucket | {"secret": "mistyped"})
        assert (status >= 400, "mistyped" in page, ann.home.backup_keys.exists()) == (True, False, False)
        assert ann.home.config().backup_to == directory["to"]
        assert (await ann.post("/settings/backups", bucket | {"secret": KEYS.secret}))[0] == 303
        assert read_keys(connected_destinations(ann.home)[-1].backup_keys_file) == KEYS
        assert ann.home.backup_keys.stat().st_mode & 0o777 == 0o600
        status, _ = await ann.post("/settings/backups/test", {})
        assert (status, KEYS.secret in (await ann.client.get("/backups")).text, s3.objects) == (303, False, {})


async def test_link_creates_the_first_operator_and_no_other(ann: Operator) -> None:
    client = ann.client
    sent = {"csrf": await signed_in(client, ann.accounts), "name": "Bob", "passphrase": PHRASE, "again": PHRASE}
    ann.accounts.remove("ann")
    sent |= await new_authenticator(client, "/settings/accounts") | {"next": "//elsewhere.example"}
    ann.accounts.add("ann", "operator", PHRASE.encode())
    assert (await client.post("/settings/accounts", data=sent | {"role": "operator"})).status_code == 403
    ann.accounts.remove("ann")
    refused = await client.post("/settings/accounts", data=sent | {"new_code": "1"})
    assert (refused.status_code, sent["secret"] in refused.text, ann.accounts.all()) == (400, True, [])
    page = (await client.post("/settings/accounts", data=sent)).text
    assert (len(re.findall(RECOVERY_CODE, page)), "elsewhere" in page) == (10, False)
    assert ann.accounts.operators() == ["bob"]
    assert "You are signed in as bob" in (await client.get("/settings/account")).text


async def test_accounts_are_added_and_the_last_operator_is_not_removed_by_accident(ann: Operator) -> None:
    sent = {"name": "bob", "role": "reviewer", "passphrase": PHRASE, "again": PHRASE}
    sent |= await new_authenticator(ann.client, "/settings/accounts")
    for change, status in (({"code": ""}, 403), ({"role": "king"}, 400), ({"name": "ann"}, 400), ({}, 200)):
        assert (await ann.post("/settings/accounts", sent | change))[0] == status, change
    assert ann.accounts.all()[1] == {"name": "bob", "role": "reviewer"}
    for fields, status in (({"name": "ANN"}, 400), ({"name": "bob", "code": ""}, 403), ({"name": "bob"}, 303)):
        assert (await ann.post("/settings/accounts/remove", fields))[0] == status, fields
    assert ann.accounts.recovery_codes_left("bob") == 0
    await ann.post("/settings/accounts/remove", {"name": "ann", "lock_out": "on"})
    assert ann.accounts.all() == []


async def test_new_passphrase_signs_out_other_browsers(ann: Operator) -> None:
    other = ann.accounts.login_for("ann")
    sent = {"current": PHRASE, "passphrase": "battery staple", "again": "battery staple"}
    for change, status in (({"current": "wrong"}, 403), ({"code": ""}, 403), ({}, 303)):
        assert (await ann.post("/settings/account/passphrase", sent | change))[0] == status
    assert (ann.accounts.visitor(other), (await ann.client.get("/settings")).status_code) == (None, 200)
    assert await ann.sign_in(new_code(ann.home, ann.secret)) == 403
    assert await ann.sign_in(new_code(ann.home, ann.secret), "battery staple") == 303


@pytest.mark.component
async def test_recovery_codes_replace_a_lost_authenticator(ann: Operator) -> None:
    outdated = (await typed(ann.home.path, "web", "account", "recovery-codes", "ann"))["codes"]
    assert await ann.sign_in(outdated[0]) == 303
    codes = re.findall(RECOVERY_CODE, (await ann.post("/settings/account/recovery", {}))[1])
    stored = "".join(f"{file}{file.read_text()}" for file in ann.home.web.rglob("*") if file.is_file())
    assert not any(code in stored or code.replace("-", "") in stored for code in codes)
    attempts = [(outdated[1], PHRASE), (codes[0], "wrong"), (codes[0], PHRASE), (codes[0], PHRASE)]
    assert [await ann.sign_in(*attempt) for attempt in attempts] == [403, 403, 303, 403]
    assert (await ann.post("/settings/tokens", {"name": "a", "scope pay": "on", "code": codes[1]}))[0] == 403
    sent = await new_authenticator(ann.client, "/settings/account") | {"current": PHRASE}
    assert (await ann.post("/settings/account/authenticator", sent | {"code": codes[0]}))[0] == 403
    assert (await ann.post("/settings/account/authenticator", sent | {"code": codes[1]}))[0] == 303
    assert [await ann.sign_in(new_code(ann.home, secret)) for secret in (ann.secret, sent["secret"])] == [403, 303]


async def test_token_is_shown_once_and_revoked(ann: Operator) -> None:
    sent = {"name": "grafana", "scope read:sessions": "on"}
    assert (await ann.post("/settings/tokens", {"name": "grafana"}))[0] == 400
    assert (await ann.post("/settings/tokens", sent | {"code": ""}))[0] == 403
    (token,) = re.findall(r'id="token">(.+?)<', (await ann.post("/settings/tokens", sent))[1])
    program = ann.accounts.program(token)
    assert program is not None
    assert program.scopes == {Scope.READ_SESSIONS}
    assert token not in (await ann.client.get("/settings/tokens")).text
    assert (await ann.post("/settings/tokens/revoke", {"name": "grafana", "code": ""}))[0] == 303
    assert ann.accounts.program(token) is None


def test_long_member_list_is_paged() -> None:
    row = {"role": "member", "admitted": None, "admit": [], "dismiss": [], "connected": False, "last_seen": None}
    nodes = [f"{number:064x}" for number in range(MEMBERS_SHOWN + 1)]
    finality = {"quorum": 1, "is_voter": True, "rules": 2}
    members = {"node": nodes[0], "finality": finality, "members": [row | {"node": node} for node in nodes]}
    values = {"name": "club", "invitation": "lucid-join:a", "others": 0, "finality": [], "shown": MEMBERS_SHOWN}
    first, second = (
        render(
            "settings_network.html",
            **values,
            storage={"copies": 3, "lease_ms": None},
            members=members,
            start=start,
            saved="",
            unapplied=None,
        )
        for start in (0, MEMBERS_SHOWN)
    )
    assert re.findall(r'name="node" value="(\w+)"', first + second) == nodes
    assert (f'href="?start={MEMBERS_SHOWN}"' in first, 'href="?start=0"' in second) == (True, True)


async def test_no_setting_may_point_into_the_data_directory(ann: Operator) -> None:
    segment = str(ann.home.admin_log / "entries" / "999999999999.jsonl")
    for section, key in (("alerts", "alerts_file"), ("backup", "backup_to"), ("store", "store_chunks_to")):
        assert "inside Lucid's own folder" in (await ann.post("/settings", {"section": section, key: segment}))[1]
        assert getattr(ann.home.config(), key) == ""


async def test_replica_directory_must_exist_outside_the_data_directory(ann, tmp_path_factory):
    disk = tmp_path_factory.mktemp("disk")
    for folder, refusal in ((disk / "absent", "existing directory"), (ann.home.path, "inside Lucid's own folder")):
        assert refusal in (await ann.post("/settings", {"section": "store", "replicas_at": str(folder)}))[1]
    assert (await ann.post("/settings", {"section": "store", "replicas_at": str(disk)}))[0] == 303
    assert ann.home.config().replicas_at == str(disk)


async def test_log_has_the_new_values_of_settings_but_no_secret(ann: Operator, tmp_path: Path) -> None:
    sent = {"alerts_file": str(tmp_path / "alerts.log"), "alerts_webhook": f"http://{'a' * 56}.onion/secret"}
    assert (await ann.post("/settings", {"section": "alerts"} | sent))[0] == 303
    changed = LogFiles(ann.home.admin_log).last()["details"]["changed"]
    assert set(changed.split()) == {f"alerts.file={sent['alerts_file']}", "alerts.webhook", "alerts.desktop=False"}


async def test_previous_credentials_stay_if_the_settings_cannot_be_saved(ann: Operator, monkeypatch) -> None:
    ann.home.backup_keys.write_bytes(b"previous")
    monkeypatch.setattr(
        "node.web.settings.backups.probe_destination", lambda *_, **__: ann.home.settings.write_text("# edited\n")
    )
    bucket = {"kind": "bucket", "to": "http://127.0.0.1:9/new", "access": KEYS.access, "secret": KEYS.secret}
    assert "were changed meanwhile" in (await ann.post("/settings/backups", bucket))[1]
    assert ann.home.backup_keys.read_bytes() == b"previous"


async def test_launcher_signs_in_with_a_first_account_that_was_created_later(ann: Operator) -> None:
    client = ann.client
    sent = {"csrf": await signed_in(client, ann.accounts), "name": "Bob", "passphrase": PHRASE, "again": PHRASE}
    ann.accounts.remove("ann")
    await client.post("/settings/accounts", data=sent | await new_authenticator(client, "/settings/accounts"))
    client.cookies.clear()
    await client.post(f"/link/{ann.accounts.create_local_link()}")
    assert "need an account" not in (await client.get("/settings/tokens")).raise_for_status().text


async def test_onion_service_requires_a_code_until_it_has_stopped(ann: Operator, monkeypatch) -> None:
    monkeypatch.setenv("DISPLAY", ":7")
    ann.client.app.state.has_onion = True  # config.toml no longer has web.reader
    assert 'name="code"' in (await ann.client.get("/quit")).text
    assert (await ann.post("/quit", {"code": ""}))[0] == 403


async def test_mistyped_invitation_returns_to_the_form(ann: Operator) -> None:
    status, page = await ann.post("/join", {"gb": "1", "invitation": "lucid-network:typo"})
    assert (status, 'role="alert"' in page, 'action="/join"' in page) == (400, True, True)


async def test_joining_shows_where_earning_stops_and_the_storage_terms(ann: Operator) -> None:
    assert (await ann.client.get("/settings/network")).text.count("Only 8,192 replicas earn credit") == 2
    network = create_network(ann.home, KeyPair.from_seed(bytes(32)), FoundingRequest("new", Mode.SANDBOX))
    _, page = await ann.post("/settings/network/terms", {"gb": "1", "network": network.text, "code": ""})
    assert ("Its lease is 2 years" in page, network.text in page, ann.home.network.exists()) == (True, True, False)
    status, page = await ann.post("/join", {"gb": "1", "network": network.text.replace("\n", "\r\n")})
    assert (status, "up to 5 copies" in page, "Its lease is 2 years" in page) == (200, True, True)


async def test_an_account_joins_a_network_only_with_its_code(ann: Operator) -> None:
    sent = {"gb": "1", "network": "no network file"}
    assert 'name="code"' in (await ann.client.get("/settings/network")).text.partition("</form>\n<h2>Create")[0]
    assert (await ann.post("/join", sent | {"code": ""}))[0] == 403
    assert (await ann.post("/join", sent))[0] == 400, "the file is read"
    csrf = await signed_in(ann.client, ann.accounts)
    assert (await ann.client.post("/join", data=sent | {"csrf": csrf})).status_code == 400, "a link has no code"


@pytest.mark.parametrize("to", ["network", "standalone"])
async def test_move_is_reviewed_and_then_left_to_the_daemon(to: str, ann: Operator) -> None:
    async def leave(_request: object) -> dict[str, object]:
        return {"vote": None, "replicas": 2, "last_copies": 1, "done": False}

    ann.node.control.add("leave", leave)
    ann.node.control.add("reload_network", ann.node.take)
    ann.home.network.write_bytes((FOLDER / "anchored_v1" / "network").read_bytes())
    new = create_network(ann.home, KeyPair.from_seed(bytes(32)), FoundingRequest("new", Mode.SANDBOX))
    fields = {"to": to, "csrf": csrf_of(await ann.client.get("/settings/account"))}
    review = await ann.client.post("/settings/network/move/review", data=fields, files={"network": new.text.encode()})
    assert "stores 2 replicas for other members" in review.text
    fields["source"] = unescape(re.findall(r'name="source" value="([^"]*)"', review.text)[0]).replace("\n", "\r\n")
    for refused in ({}, {"force": "on", "code": ""}):
        assert (await ann.post("/settings/network/move", fields | refused))[0] >= 400
        assert not ann.home.next_network.exists()
    assert "The node is moving" in (await ann.post("/settings/network/move", fields | {"force": "on"}))[1]
    assert (next_network(ann.home), ann.node.asked) == (new.terms if to == "network" else None, [{}])

    old = ann.home.network.read_bytes()
    await finish_move(ann.home, MemoryStore())
    ann.home.network.unlink(missing_ok=True)
    (link,) = re.findall(r'href="([^"]*former=\w+)"', (await ann.client.get("/settings/network")).text)
    assert (await ann.client.get(link)).content == old


async def test_a_disk_is_picked_from_the_list_or_browsed_to(ann: Operator, tmp_path: Path, monkeypatch) -> None:
    disk = tmp_path / "My <Passport> #1"
    for name in (".hidden", "Fotos & Videos", *(f"z{number}" for number in range(FOLDERS_SHOWN))):
        (disk / name).mkdir(parents=True)
    monkeypatch.setattr("node.home.disks.mounted_disks", lambda: [disk, tmp_path / "unplugged"])
    monkeypatch.setenv("HOME", str(disk))
    page = (await ann.client.get("/backups")).text
    assert [*map(unescape, re.findall('name="place" value="(.+?)"', page))] == [f"{disk}/Lucid backup"]
    assert "on the same disk" in page
    page = (await ann.client.get("/backups", params={"folder": f"{disk}/gone/too"})).text
    assert (".hidden" in page, f"first {FOLDERS_SHOWN} of {FOLDERS_SHOWN + 1}" in page) == (False, True)
    (link,) = re.findall('href="([^"]*Fotos[^"]*)#picker"', page)
    assert f'value="{disk}/Fotos & Videos"' in unescape((await ann.client.get(f"/backups{link}")).text)
    for fields, folder in (
        ({"place": f"{disk}/Lucid backup", "to": "/ignored"}, "Lucid backup"),
        ({"to": "~/usb"}, "usb"),
    ):
        assert (await ann.post("/settings/backups", {"kind": "directory", **fields}))[0] == 303
        assert connected_destinations(ann.home)[-1].backup_to == f"{disk}/{folder}"
    assert 'name="place"' not in (await ann.client.get("/backups")).text, "adding it again would only rename it"
    status, page = await ann.post("/settings/backups", {"kind": "directory", "to": "usb"})
    assert (status, 'name="to" value="usb"' in page, 'id="refusal-to"' in page) == (400, True, True)
    await signed_in(ann.client, ann.accounts, "reviewer")
    assert "Fotos" not in (await ann.client.get("/backups", params={"folder": str(disk)})).text


def test_only_disks_for_files_are_offered(tmp_path: Path) -> None:
    mounts = {"/": "/dev/sda2", "/boot/efi": "/dev/sda1", "/snap/a/1": "/dev/loop0", "/proc": "proc", "/home": "/dev/b"}
    offered = {"/data": "/dev/sdc1", "/media/ann/My\\040Disk": "/dev/sdb1", "/mnt": "//nas/a", "/run/media/a/b": "x"}
    (tmp_path / "proc/self").mkdir(parents=True)
    lines = [f"{source} {point} ext4 rw 0 0\n" for point, source in (mounts | offered).items()]
    (tmp_path / "proc/self/mounts").write_text("".join(lines))
    assert [*map(str, mounted_disks(tmp_path))] == ["/data", "/media/ann/My Disk", "/mnt", "/run/media/a/b"]
