"""A keyring that returns a prompt for every operation, as the Secret Service API permits."""

import os

import pytest
import trio

from node.exits import UnavailableError
from node.wallet import secret_service
from tests.desktops.bus import open_bus
from tests.desktops.service import Service
from tests.node.wallet.gnome_keyring import private_login

pytestmark = [pytest.mark.component, pytest.mark.extended]
API = "org.freedesktop.Secret"


class PromptingKeyring:
    def __init__(self, service):
        self.service, self.secrets, self.calls, self.answer = service, [], [], "accept"
        self.set_locked(True)
        service.properties[f"{API}.Service"] = {"Collections": ("ao", ["/keyring"])}
        for member, *rest in (
            ("Service.OpenSession", "sv", "vo", self.open_session),
            ("Service.Unlock", "ao", "aoo", lambda _, paths: [[], self.defer(("ao", paths), self.set_locked, False)]),
            ("Collection.SearchItems", "a{ss}", "ao", lambda *_: [["/entry"] * len(self.secrets)]),
            ("Collection.CreateItem", "a{sv}(oayays)b", "oo", self.create),
            ("Item.GetSecret", "o", "(oayays)", lambda *_: self.secrets[0]),
            ("Item.Delete", "", "o", lambda _: self.defer(("s", ""), self.secrets.clear)),
            ("Prompt.Prompt", "s", "", self.prompt),
            ("Prompt.Dismiss", "", "", lambda _: self.calls.append("Dismiss")),
        ):
            service.offer(f"{API}.{member}", *rest)

    def set_locked(self, is_locked):
        for kind in ("Collection", "Item"):
            self.service.properties[f"{API}.{kind}"] = {"Label": ("s", kind), "Locked": ("b", is_locked)}

    def open_session(self, _call, algorithm, _key):
        assert algorithm == "plain", "KWallet garbles some encrypted sessions"
        return [("s", ""), "/session"]

    def create(self, _call, _properties, secret, _replaces):
        return ["/", self.defer(("o", "/entry"), self.secrets.append, secret)]

    def defer(self, *operation):
        self.operation = operation
        return "/prompt"

    def prompt(self, _call, _window):
        self.calls.append("Prompt")
        result, action, *arguments = self.operation
        if self.answer == "accept":
            action(*arguments)
        else:
            result = "s", ""  # the API leaves the result of a dismissed prompt open
        if self.answer != "ignore":
            self.service.emit("/prompt", f"{API}.Prompt.Completed", "bv", self.answer == "cancel", result)


@pytest.fixture
async def keyring(monkeypatch):
    async with (
        private_login(monkeypatch),
        open_bus(os.environ["DBUS_SESSION_BUS_ADDRESS"]) as bus,
        trio.open_nursery() as nursery,
    ):
        service = Service(bus, nursery)
        await nursery.start(service.serve)
        await service.own("org.freedesktop.secrets")
        yield PromptingKeyring(service)
        nursery.cancel_scope.cancel()


async def test_silent_prompts_are_run(keyring, tmp_path):
    await trio.to_thread.run_sync(secret_service.store_secret, tmp_path, b"key")
    keyring.set_locked(True)
    assert await trio.to_thread.run_sync(secret_service.load_secrets, tmp_path) == [b"key"]
    keyring.set_locked(True)
    await trio.to_thread.run_sync(secret_service.delete_secrets, tmp_path)
    assert keyring.secrets == []


@pytest.mark.parametrize(("answer", "calls"), [("cancel", ["Prompt"]), ("ignore", ["Prompt", "Dismiss"])])
async def test_polling_opens_a_dialog_only_once(answer, calls, keyring, tmp_path, monkeypatch):
    await trio.to_thread.run_sync(secret_service.store_secret, tmp_path, b"key")
    keyring.set_locked(True)
    keyring.answer, keyring.calls = answer, []
    if answer == "ignore":
        monkeypatch.setattr(secret_service, "PROMPT_S", 0)
    for _ in range(3):
        assert await trio.to_thread.run_sync(secret_service.load_secrets, tmp_path) == []
    assert keyring.calls == calls
    with pytest.raises(UnavailableError, match="is locked"):
        await trio.to_thread.run_sync(secret_service.store_secret, tmp_path, b"another")
    keyring.set_locked(False)
    assert await trio.to_thread.run_sync(secret_service.load_secrets, tmp_path) == [b"key"]
