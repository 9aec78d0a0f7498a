"""What a login without an account may do with the vault's passphrase, and what the launcher may not do without it."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from node.exits import UsageError
from node.home.data_directory import Home
from node.sessions.archive.links import ArchiveLinks
from node.wallet.new_home import create_home
from node.wallet.sign_in_factors import new_totp_secret
from node.wallet.vault import Secrets, seal_vault
from node.web.auth import RequestRateLimiter
from node.web.settings.timestamps import hosts_to_ask_about, save_answer
from tests.node.web.clients import PHRASE, Operator, new_code, served, signed_in

pytestmark = pytest.mark.component


@pytest.fixture
async def owner(tmp_path: Path) -> AsyncIterator[Operator]:
    """A browser that the launcher has signed in, on a node without accounts."""
    create_home(home := Home(tmp_path / "home"), PHRASE.encode())
    async with served(home.path) as (client, accounts, node):
        client.app.state.attempts = RequestRateLimiter(1_000, 1_000)
        await client.post(f"/link/{accounts.create_local_link()}")
        yield Operator(home, client, accounts, node, new_totp_secret())


def disk_form(owner: Operator, vault: str) -> dict[str, str]:
    return {"kind": "directory", "to": str(owner.home.path.with_name("disk")), "name": "Blue", "vault": vault}


def account_form(owner: Operator) -> dict[str, str]:
    authenticator = {"secret": owner.secret, "new_code": new_code(owner.home, owner.secret)}
    return {"name": "ann", "passphrase": "for the account", "again": "for the account"} | authenticator


async def test_disk_is_added_and_retired_with_the_passphrase(owner: Operator) -> None:
    page = (await owner.client.get("/backups")).text
    assert ('name="vault"' in page, 'name="code"' in page) == (True, False)
    status, page = await owner.post("/settings/backups", disk_form(owner, "misremembered"))
    assert (status, 'id="refusal-vault"' in page, "misremembered" in page) == (403, True, False)
    assert not owner.home.path.with_name("disk").exists()
    assert (await owner.post("/settings/backups", disk_form(owner, PHRASE)))[0] == 303
    assert (Path(owner.home.config().backup_to).name, owner.node.asked) == ("disk", [{"do": "backup"}])
    assert (await owner.post("/settings/backups/retire", {"name": "Blue"}))[0] == 403
    assert (await owner.post("/settings/backups/retire", {"name": "Blue", "vault": PHRASE}))[0] == 303
    assert owner.home.config().backup_to == ""
    assert not any(PHRASE.encode() in file.read_bytes() for file in owner.home.path.rglob("*") if file.is_file())


async def test_only_wrong_passphrases_count_as_attempts(owner: Operator) -> None:
    owner.client.app.state.attempts = RequestRateLimiter(2, 1, now=lambda: 0)
    typed = [PHRASE, PHRASE, "misremembered", PHRASE, "misremembered", PHRASE]
    statuses = []
    for port, phrase in enumerate(typed, 1):
        form = {"section": "reaching-tor", "tor_proxy": f"http://127.0.0.1:{port}", "vault": phrase}
        statuses.append((await owner.post("/settings", form))[0])
    assert statuses == [303, 303, 403, 303, 403, 429]


@pytest.mark.parametrize(
    ("address", "form", "key"),
    [
        ("/settings", {"section": "reaching-tor", "tor_proxy": "http://127.0.0.1:9"}, "tor_proxy"),
        ("/settings/alerts", {"alerts_webhook": "http://127.0.0.1:9/"}, "alerts_webhook"),
    ],
)
async def test_settings_take_the_passphrase_only_locally_and_without_an_account(
    owner: Operator, address: str, form: dict[str, str], key: str
) -> None:
    async def saved_with(vault: str) -> str:
        await owner.post(address, form | {"vault": vault, "code": ""})
        return str(getattr(owner.home.config(), key))

    assert [await saved_with(""), await saved_with("misremembered")] == ["", ""]
    owner.client.app.state.has_onion = True
    assert await saved_with(PHRASE) == ""
    owner.client.app.state.has_onion = False
    owner.accounts.add("ann", "operator", PHRASE.encode(), owner.secret)
    assert await owner.sign_in(new_code(owner.home, owner.secret)) == 303
    assert await saved_with(PHRASE) == ""
    owner.accounts.remove("ann")
    await owner.client.post(f"/link/{owner.accounts.create_local_link()}")
    assert await saved_with(PHRASE) == form[key]


async def test_keys_need_the_right_passphrase(owner: Operator) -> None:
    form = {"vault": "misremembered", "passphrase": PHRASE, "again": PHRASE}
    for address in ("/keys/export", "/keys/passphrase", "/keys/rotate"):
        status, page = await owner.post(address, form)
        assert (status, "passphrase is wrong" in page) == (403, True), address
    assert owner.node.asked == []


def test_only_the_first_answer_about_timestamps_needs_no_confirmation(tmp_path: Path) -> None:
    create_home(home := Home(tmp_path / "home"), None)
    with pytest.raises(UsageError, match="on or off"):
        save_answer(home, "ask")
    save_answer(home, "")
    assert hosts_to_ask_about(home)
    save_answer(home, "off")
    save_answer(home, "on")
    assert (home.config().timestamps, hosts_to_ask_about(home)) == ("off", [])


async def test_passphrase_stands_in_for_a_code_nowhere_else(owner: Operator) -> None:
    async def status_of_adding() -> int:
        return (await owner.post("/settings/backups", disk_form(owner, PHRASE) | {"code": ""}))[0]

    state = owner.client.app.state
    assert (await owner.post("/settings/tokens", {"name": "all", "scope operate": "1", "vault": PHRASE}))[0] == 403
    state.has_onion = True
    assert await status_of_adding() == 403
    assert 'action="/settings/backups"' not in (await owner.client.get("/backups")).text
    state.has_onion = False

    unlimited, state.attempts = state.attempts, RequestRateLimiter(1, 1, now=lambda: 0)
    assert (await owner.post("/settings/backups", disk_form(owner, "misremembered")))[0] == 403
    assert await status_of_adding() == 429
    state.attempts = unlimited

    vault = owner.home.vault.read_bytes()
    for unusable in (seal_vault(Secrets.generate(), None), b"damaged"):
        owner.home.vault.write_bytes(unusable)
        assert await status_of_adding() == 403
    owner.home.vault.write_bytes(vault)

    owner.accounts.add("ann", "operator", PHRASE.encode(), owner.secret)
    assert await owner.sign_in(new_code(owner.home, owner.secret)) == 303
    assert await status_of_adding() == 403
    assert owner.home.config().backup_to == ""


async def test_launcher_needs_the_passphrase_to_join_or_create_the_first_account(owner: Operator) -> None:
    for address, form in (("/join", {"gb": "1", "network": "{}"}), ("/settings/accounts", account_form(owner))):
        status, page = await owner.post(address, form)
        assert (status, 'id="refusal-vault"' in page) == (403, True), address
    assert owner.accounts.all() == []
    assert (await owner.post("/settings/accounts", account_form(owner) | {"vault": PHRASE}))[0] == 200
    owner.accounts.remove("ann")
    await signed_in(owner.client, owner.accounts)  # a link from `web link`
    assert (await owner.post("/settings/accounts", account_form(owner)))[0] == 200


async def test_archive_is_added_and_removed_only_with_the_passphrase(owner: Operator) -> None:
    (drop := owner.home.path.with_name("drop")).mkdir()
    key, links = Secrets.generate().identity.public.hex(), ArchiveLinks(owner.home.archive)
    form = {"name": "<Office>", "key": f" {key.upper()}\n", "to": str(drop), "limit": "5"}
    assert (await owner.post("/settings/archive/add", form | {"vault": "misremembered"}))[0] == 403
    for field, typed in (("key", key[1:]), ("to", "drop"), ("limit", "much")):
        status, page = await owner.post("/settings/archive/add", form | {"vault": PHRASE, field: typed})
        assert (status, page.count(f'id="refusal-{field}"'), links.all()) == (400, 1, [])
    assert (await owner.post("/settings/archive/add", form | {"vault": PHRASE}))[0] == 303
    assert [(link.key, link.limit) for link in links.readable("to")] == [(key, 5 * 10**9)]
    assert "Delivering to &lt;Office&gt;" in (await owner.client.get("/settings/archive")).text
    assert (await owner.post("/settings/archive/send", {"node": key, "vault": PHRASE}))[0] == 303
    assert (await owner.post("/settings/archive/remove", {"side": "to", "node": key}))[0] == 403
    assert (await owner.post("/settings/archive/remove", {"side": "to", "node": key, "vault": PHRASE}))[0] == 303
    assert links.all() == []
