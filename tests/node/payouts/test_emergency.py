"""Two signers replace a stolen key, and nothing leads anyone to put it back."""

import json
import re
import shlex
from dataclasses import replace
from functools import partial
from html import unescape
from pathlib import Path
from random import Random
from types import SimpleNamespace

import httpx
import pytest
import trio
from trio.testing import MockClock

from consensus.ids import Address
from consensus.rewards.revenue import FeeRule
from node.chain.voting.governance_calls import GOVERNANCE
from node.commands.money import governance
from node.control.server import ControlServer
from node.ethereum.secp256k1 import address_of, sign_digest
from node.exits import CheckFailedError, UnavailableError
from node.health.waiting.network import proposal_items, with_open_proposal
from node.health.waiting.treasury import treasury_items
from node.payouts.multisig import removed_keys
from node.payouts.multisig.removed_keys import Elections
from node.payouts.multisig.signer_advice import stored_removals
from node.payouts.multisig.treasury import multisig_permissions
from node.payouts.multisig.treasury_api import TreasuryApi
from node.payouts.multisig.treasury_watch import TreasuryWatcher
from node.payouts.stages.stage_plans import StagePlanner
from node.runtime.log import EventLog
from node.testbed.doubles.memory_store import MemoryStore
from node.testbed.sandbox import wire
from node.tron.addresses import format_address
from node.tron.transactions import SignedTransaction, draft, txid
from node.wallet.vault import Secrets, seal_vault
from node.web.accounts import Accounts
from pipeline.clock import wall_ms
from tests.node.control.declared import checked_call, control_of
from tests.node.network_spec.networks import stage, staged
from tests.node.payouts.commands import typed
from tests.node.payouts.local_network import chain_with_payouts, local_node
from tests.node.payouts.payer import SIGNERS
from tests.node.payouts.payout_homes import home_with_payouts
from tests.node.web.application import new_app
from tests.node.web.clients import csrf_of, new_code

pytestmark = pytest.mark.component
ANN, BOB, STOLEN = map(address_of, SIGNERS)
NEW, OTHER = address_of(b"\x51" * 32), address_of(b"\x52" * 32)
PROPOSAL = f"lucid-node governance propose signers {' '.join(map(format_address, (ANN, BOB, NEW)))}"


async def constant(value, *_):
    return value


class Club:
    """The homes of two signers. They share one client and one outbox."""

    def __init__(self, node, payouts):
        self.node, self.payouts, self.homes = node, payouts, []
        self.votes, self.has_all_blocks = [payouts.signers], True

    async def elected(self):
        return self.votes[-1]

    async def elections(self):
        return Elections(self.votes if self.has_all_blocks else [self.votes[0], self.votes[-1]], self.has_all_blocks)

    def api(self, node, key):
        return TreasuryApi(
            self.payouts, node.tron, node.outbox, self.elected, dict, self.elections, {address_of(key): key}
        )

    async def run(self, member, command, expected=0):
        code, shown = await typed(self.homes[member], *shlex.split(command.removeprefix("lucid-node ")))
        assert code == expected, shown
        return shown

    async def carry_out(self, file, options=""):
        for member in (0, 1):
            await self.run(member, f"wallet sign {file} --yes {options}")
        return await self.run(1, f"wallet send {file} {options}")

    async def replace_key(self, stolen=STOLEN, new=NEW):
        file = f"{stolen.hex()}.json"
        await self.run(0, f"wallet signers --replace {format_address(stolen)} {format_address(new)} --out {file}")
        return await self.carry_out(file, "--emergency")

    async def change_with_another_wallet(self, signers):
        newest = await self.node.tron.newest()
        raw = draft(multisig_permissions(self.payouts.treasury, signers), newest.ref, newest.time, newest.time + 10**6)
        signed = SignedTransaction(raw, tuple(sign_digest(key, txid(raw)) for key in SIGNERS[:2]))
        await self.node.outbox.put({(raw,): signed})
        await self.node.tron.send(signed)
        await self.node.outbox.wait_all([(raw,)])

    async def look(self, home, *, is_behind=False):
        """Check the treasury as a node does that knows nothing but the chain, and return its to-do list."""
        tools = self.elected, self.elections, constant, partial(constant, FeeRule(0, {})), wall_ms
        await TreasuryWatcher(home, self.payouts, [ANN], *tools, self.node.tron, None, lambda: is_behind).check()
        return [item for item in treasury_items(home, wall_ms()) if item["code"] != "signers.no_tron"]

    async def present(self):
        return [key for key, _ in (await self.node.tron.account(self.payouts.treasury)).owner_permission.keys]


@pytest.fixture
async def club(tmp_path, monkeypatch):
    """Time jumps only while the chain is set up, because commands run in threads."""
    monkeypatch.chdir(tmp_path)
    setting_up = partial(trio.run, chain_with_payouts, tmp_path / "blocks", clock=MockClock(autojump_threshold=0))
    chain, payouts = await trio.to_thread.run_sync(setting_up)
    chain.block_ms = 50
    async with local_node(chain) as node, trio.open_nursery() as nursery:
        club = Club(node, payouts)
        for name, key in zip("ab", SIGNERS, strict=False):
            club.homes.append(home := home_with_payouts(tmp_path / name, payouts))
            home.vault.write_bytes(seal_vault(replace(Secrets.generate(), account_key=key), None))
            club.api(node, key).register(control := ControlServer(home.path, EventLog("error")))
            await nursery.start(control.serve)
        yield club
        nursery.cancel_scope.cancel()


async def test_signers_replace_a_key_and_are_led_to_elect_its_successor(club, tmp_path):
    command = f"wallet signers --replace {format_address(STOLEN)} {format_address(NEW)} --out rescue.json"
    shown = await club.run(0, command)
    assert f"from {format_address(ANN)} or {format_address(BOB)}, with" in shown
    for member in (0, 1):
        shown = await club.run(member, re.findall("`(.*?)`", shown)[-1] + " --yes")
        assert f"It removes {format_address(STOLEN)}, and adds {format_address(NEW)}." in shown
        assert ("no note" in shown, format_address(STOLEN) in shown.splitlines()[-1]) == (False, False)
    assert PROPOSAL in await club.run(1, re.findall("`(.*?)`", shown)[-1])
    assert await club.present() == [ANN, BOB, NEW]

    for home in (*club.homes, home_with_payouts(tmp_path / "restored", club.payouts)):
        (item,) = await club.look(home)
        assert (item["code"], item["command"]) == ("signers.replaced", PROPOSAL)
    proposal = {"proposal": "ab" * 32, "change": {"signers": [f"0x{key.hex()}" for key in (NEW, ANN, BOB)]}}
    assert with_open_proposal(item, [proposal])["command"] is None
    assert "nothing is left to replace" in await club.run(0, command.replace("rescue", "again"), 1)
    shown = await club.run(0, "wallet signers --out change.json", 1)
    assert (PROPOSAL in shown, "voted out" in shown, Path("change.json").exists()) == (True, False, False)

    club.votes.append([ANN, BOB, NEW])
    assert await club.look(club.homes[0]) == []
    await club.run(0, "wallet signers")


async def test_restored_node_is_not_told_to_undo_a_vote_that_it_has_yet_to_fetch(club):
    club.votes.append([*club.payouts.signers[:2], NEW])
    await club.run(0, "wallet signers --out change.json", 1)
    await club.carry_out("change.json")
    club.votes.pop()
    (item,) = await club.look(club.homes[1], is_behind=True)
    assert (item["code"], item["command"]) == ("signers.pending", None)
    assert "its chain is behind" in item["message"]


async def test_removed_key_returns_only_with_its_name_and_date_even_after_later_votes(club):
    await club.replace_key()
    club.votes.append([ANN, BOB, OTHER])
    assert [item["code"] for item in await club.look(club.homes[0])] == ["signers.change"]
    await club.run(0, "wallet signers --out change.json", 1)
    await club.carry_out("change.json")

    club.votes.append([ANN, BOB, STOLEN])
    right = re.search(r"--restore (\S+)", await club.run(0, "wallet signers --restore yes --out back.json", 1))[1]
    assert re.fullmatch(rf"{format_address(STOLEN)}:20\d\d-\d\d-\d\d", right)
    await club.run(0, f"wallet signers --restore {right} --out back.json", 1)
    for options in ("", "--emergency", f"--restore {format_address(STOLEN)}", f"--restore {right[:-10]}2020-01-01"):
        assert "may be stolen" in await club.run(0, f"wallet sign back.json --yes {options}", 1)
    await club.carry_out("back.json", f"--restore {right}")
    assert (await club.present(), await club.look(club.homes[0])) == ([ANN, BOB, STOLEN], [])
    assert 'removed": []' in (await typed(club.homes[0], "wallet", "signers", as_json=True))[1].replace('":[', '": [')


async def test_change_that_was_signed_or_queued_before_the_theft_is_not_sent(club):
    club.votes.append([ANN, OTHER, STOLEN])
    await club.run(0, "wallet signers --out stale.json", 1)
    for member in (0, 1):
        await club.run(member, "wallet sign stale.json --yes")
    stale, store = json.loads(Path("stale.json").read_text()), MemoryStore()
    asked = {"raw": stale["raw_data_hex"], "signatures": stale["signature"]}
    club.node.chain.front.change({"disabled": "broadcasthex"})
    async with local_node(club.node.chain, store) as node, trio.open_nursery() as nursery:
        nursery.start_soon(checked_call, control_of(club.api(node, SIGNERS[0])), "send_signed", asked)
        while not node.outbox.delays:
            await trio.sleep(0.05)
        nursery.cancel_scope.cancel()
    club.node.chain.front.change({"disabled": ""})

    await club.replace_key()
    assert [item["code"] for item in await club.look(club.homes[1])] == ["signers.replaced"]
    assert "would put it back" in await club.run(0, "wallet send stale.json", 1)
    async with local_node(club.node.chain, store, prepare=lambda node: control_of(club.api(node, SIGNERS[0]))) as node:
        with pytest.raises(UnavailableError, match="would put it back"):
            await checked_call(control_of(club.api(node, SIGNERS[0])), "send_signed", asked)
    assert await club.present() == [ANN, BOB, NEW]


@pytest.mark.parametrize("has_all_blocks", [True, False])
async def test_change_by_another_wallet_is_told_from_a_vote_that_is_not_carried_out(club, has_all_blocks):
    club.votes.append([ANN, BOB, OTHER])
    assert [item["code"] for item in await club.look(club.homes[0])] == ["signers.change"]
    await club.change_with_another_wallet([ANN, BOB, OTHER])
    club.votes.append([ANN, BOB, STOLEN])
    assert [item["code"] for item in await club.look(club.homes[0])] == ["signers.change"]
    club.has_all_blocks = has_all_blocks
    await club.change_with_another_wallet([ANN, BOB, NEW])
    (item,) = await club.look(club.homes[0])
    assert (item["code"], item["command"]) == ("signers.replaced", PROPOSAL if has_all_blocks else None)
    assert "on or before" in item["message"]


async def test_proposal_and_new_treasury_with_a_removed_key_are_advised_against(club, monkeypatch):
    await club.replace_key()
    await club.look(home := club.homes[0])
    assert stored_removals(home, [ANN, BOB, NEW], {}) == ""
    warning = stored_removals(home, [ANN, BOB, STOLEN], {})
    row = {"proposal": "ab" * 32, "until": 1, "may_vote": True, "voted": False, "change": {"signers": [STOLEN.hex()]}}
    rows = [row | {"state": state} for state in ("active", "ready")]
    items = [*proposal_items(rows, ANN, {}, {row["proposal"]: warning})]
    assert [item["command"] for item in items] == ["lucid-node governance vote abababab against", None]
    overview, result = {"proposals": rows[:1]}, {"problem": None}
    monkeypatch.setattr(governance, "ask", lambda _home, call, *_, **__: overview if call is GOVERNANCE else result)
    for support, is_warned in (("for", True), ("against", False)):
        assert ("may be stolen" in await club.run(0, f"governance vote abab {support} --dry-run")) is is_warned
    tools = SimpleNamespace(
        signers=club.elected, elected=club.elected, removed=lambda keys: stored_removals(home, keys, {})
    )
    with pytest.raises(CheckFailedError, match="may be stolen: have other signers elected"):
        await StagePlanner(staged(stage(5, fee=6)), 6, 0, tools, None)._wanted({}, bytes(32))


async def test_file_of_a_nodes_own_builder_is_accepted_and_an_expired_one_says_how_to_last(club):
    """A node builds from the JSON that `getaccount` has reported, and allows a minute."""
    keys = [{"address": format_address(key), "weight": 1} for key in (ANN, BOB, NEW)]
    owner = {"permission_name": "owner", "threshold": 2, "keys": keys}
    active = owner | {"type": "Active", "id": 2, "operations": "00000080".ljust(64, "0")}
    value = {"owner_address": format_address(club.payouts.treasury), "owner": owner, "actives": [active]}
    head = club.node.chain.box.head
    fields = {"ref_block_bytes": head.id[6:8].hex(), "ref_block_hash": head.id[8:16].hex()}
    fields["contract"] = [{"type": "AccountPermissionUpdateContract", "parameter": {"value": value}}]
    for name, made, lasts in (("late", wall_ms() - 61_000, 60_000), ("lasting", head.ms, 20 * 3_600_000)):
        raw = wire.raw_from_json(fields | {"timestamp": made, "expiration": made + lasts})
        Path(name).write_text(json.dumps({"raw_data": fields, "raw_data_hex": raw.SerializeToString().hex()}))
    for command, code in (("read late", 0), ("sign late --yes --emergency", 2)):
        shown = await club.run(0, f"wallet {command}", code)
        assert ("--replace STOLEN NEW" in shown, "extendExpiration" in shown) == (True, True)
    shown = await club.carry_out("lasting", "--emergency")
    assert (PROPOSAL in shown, "leaves no note on TRON" in shown) == (True, True)


async def test_signers_page(club):
    text = ""
    for home in club.homes:
        secret = Accounts(home.web).add("signer", "operator", b"correct horse")
        transport = httpx.ASGITransport(new_app(home))
        async with httpx.AsyncClient(transport=transport, base_url="http://127.0.0.1:8080", timeout=None) as client:
            login = {"name": "signer", "passphrase": "correct horse", "code": new_code(home, secret)}
            await client.post("/login", data=login)
            csrf = csrf_of(await client.get("/payouts/signers"))

            async def post(action, home=home, secret=secret, csrf=csrf, **fields):
                data = {"csrf": csrf, "code": new_code(home, secret), **fields}
                return unescape(
                    (await client.post(f"/payouts/signers/{action}", data=data, follow_redirects=True)).text
                )

            if text:
                assert "does not contain a supported transaction" in await post("review", change="hello")
                shown = await post("review", change=text)
            else:
                assert "is a signer already" in await post(
                    "replace", stolen=format_address(STOLEN), new=format_address(BOB)
                )
                shown = await post("replace", stolen=format_address(STOLEN), new=f" {format_address(NEW)} ")
            shown = await post("sign", change=re.search(r'name="change" value="(\{.*?\}\n)', shown, re.DOTALL)[1])
            text = re.search(r'\{\n "txID".*?\}\n', shown, re.DOTALL)[0]
            if 'action="/payouts/signers/send"' in shown:
                assert PROPOSAL in await post("send", change=text)
    assert await club.present() == [ANN, BOB, NEW]


def test_notes_cover_every_removed_key_and_fit_into_the_names():
    dice, notes, gone = Random(1), [], []
    for day in range(1, 12):
        gone.append(key := Address(dice.randbytes(20)))
        notes.append(removed_keys.note_removal(format_address(key), f"2027-01-{day:02}"))
        change = removed_keys.with_notes(multisig_permissions(ANN, [ANN, BOB, NEW]), notes)
        permissions = [change.owner_permission, *change.actives]
        notes = removed_keys.read_notes(permissions)
        assert max(len(permission.name) for permission in permissions) <= 32
        assert removed_keys.has_complete_notes(permissions)
        found = removed_keys.removed_among([*gone, OTHER], notes)
        assert ([*found][: len(gone)], found[key]["date"], OTHER in found) == (gone, f"2027-01-{day:02}", day > 4)
