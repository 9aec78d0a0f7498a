"""Links, invitations and a club on a private Tor network with the public network's parameters and distant relays."""

import json
import re
from collections import Counter
from contextlib import AsyncExitStack, asynccontextmanager
from itertools import combinations

import pytest
import trio

from node.cli import main
from node.home.data_directory import Home
from node.runtime.nursery import run_concurrently
from node.testbed import club
from node.testbed.tor_network import PUBLIC
from node.tor.blocking import wait_bootstrapped
from node.tor.control import open_control
from node.tor.dials import OnionDialer
from node.tor.interface import ManagedTor, OnionService, SystemTor, TorLimits
from node.tor.supervisor import open_tor
from node.transport.setup import tor_limits
from node.virtual_desktops.x_server import virtual_display
from tests.bench.browser_guest import tor_browser
from tests.node.tor.distance_proxy import delay_s
from tests.node.tor.distant_network import distant_network
from tests.node.tor.echo import echo_at, echoed
from tests.system.homes import Homes, typed
from tests.system.link_guest import LIVE
from tests.system.links import share_between_new_installations, unused_home
from tests.system.programs import program
from tests.system.waiting import awaited, within
from tests.windowed import Window

pytestmark = [pytest.mark.system, pytest.mark.long]
SEED = 1


@pytest.fixture
async def public_tor(folder):
    async with distant_network(folder / "tor", SEED) as network:
        yield network


async def test_client_has_two_guards_and_vanguards_and_learns_its_circuit_timeout(folder, public_tor):
    assert tor_limits(Home(folder).config(), public_tor.torrc) == TorLimits()
    guest, owner = await public_tor.net.client(0), await public_tor.net.client(1)
    async with (
        echo_at(folder / "echo") as echo,
        open_tor(SystemTor(owner.control, owner.socks, private=True)) as tor,
        open_control(guest.control) as control,
        control.events("BUILDTIMEOUT_SET") as timeouts,
    ):
        consensus = await control.info("dir/status-vote/current/consensus-microdesc")
        assert set(PUBLIC.parameters.split()) <= set(re.search(r"(?m)^params (.*)", consensus)[1].split())
        onion = await tor.serve(OnionService(bytes(32), {80: echo}))
        dialer = OnionDialer(guest.socks, TorLimits())
        relays = {node.name: node.address for node in (public_tor.net.authority, *public_tor.net.relays)}
        nearest_s = min(delay_s(SEED, *pair) for pair in combinations([guest.address, *relays.values()], 2))

        async def visit():
            async with await dialer.dial(onion, 80, "guest") as stream:
                began = trio.current_time()
                assert await echoed(stream) == b"hello"
                assert trio.current_time() - began > 2 * 6 * nearest_s

        for _ in range(15):  # tor learns from 100 circuits, and each visit takes two
            await run_concurrently(*[visit] * 4)
        with within(lambda: "tor has learnt no timeout"):
            while (event := await timeouts.receive()).words[0] != "COMPUTED":
                pass
        assert int(event.pairs["TIMEOUT_MS"]) < 60_000
        circuits = (await control.info("circuit-status")).splitlines()
    paths = [re.findall(r"~(\w+)", line) for line in circuits if "HSCR_JOINED" in line]
    guards = Counter(path[0] for path in paths).most_common()
    assert guards[1][1] > len(paths) / 5, "a guard that only stands in for the first has fewer circuits"
    assert len({path[1] for path in paths}) <= 4


async def test_relay_limits_the_circuits_of_two_tors_at_one_address(folder, public_tor):
    relay, torrc = public_tor.net.relays[-1], public_tor.torrc
    async with AsyncExitStack() as stack:
        for name, circuits in (("first", 1), ("second", 200)):
            await wait_bootstrapped(await stack.enter_async_context(open_tor(ManagedTor(folder / name, torrc))), print)
            client = await stack.enter_async_context(open_control(folder / name / "control"))
            for _ in range(circuits):
                await client.begin_circuit([relay.fingerprint])
        control = await stack.enter_async_context(open_control(relay.control))

        async def has_rejected():
            await control.command("SIGNAL HEARTBEAT")
            return re.search(r"[1-9]\d* circuits rejected, 1 marked addresses", (relay.folder / "log").read_text())

        await awaited("rejected circuit", has_rejected)


async def test_connect_visits_a_link(folder, public_tor):
    await share_between_new_installations(folder, public_tor)


async def test_firefox_with_tor_browsers_preferences_visits_a_link(folder, public_tor):
    owner = unused_home(folder / "owner", public_tor)
    await typed(owner, "init", "--insecure-plaintext-keys")
    client = await public_tor.net.client(0)
    async with (
        virtual_display(320, 240) as display,
        tor_browser(folder / "browser", client.socks) as browser,
        program(owner, "share", "--link", "--display", display) as share,
    ):
        link = await share.until("http://")
        await share.until("The link is reachable now")
        window = Window(browser.page, browser.display)
        await window.page.show(link)
        await window.until("$('policy').open")
        await window.page.press("#agree")
        await window.until(LIVE)
        await share.type("say Hello, Ann")
        await window.until("$('chat-log').textContent.includes('Hello, Ann')")
        assert await share.interrupt() == 0
    assert len((await typed(owner, "verify", "last", "--seen"))["link_guests"]) == 1


async def test_newcomer_joins_through_a_member_that_has_only_just_started(folder, public_tor):
    homes = Homes(folder, public_tor.torrc)
    homes.make([0])
    newcomer = unused_home(homes.path(1), public_tor)
    homes.set(1, "")
    await typed(newcomer, "init", "--insecure-plaintext-keys")
    invitation = (await typed(homes.path(0), "network", "invite"))["invitation"]
    async with homes.daemon(0):
        await typed(newcomer, "network", "join", invitation)
        async with homes.daemon(1):
            await homes.met([0, 1])


@pytest.mark.wall_clock
@pytest.mark.timeout(1800)
def test_club_outlives_its_founder(folder, monkeypatch, capsys):
    init = club.Club._init

    @asynccontextmanager
    async def public_torrc(directory, _carrier):
        async with distant_network(directory / "tor", SEED) as network:

            async def init_on_own_machine(members, name):
                members._torrc = network.torrc
                await init(members, name)

            monkeypatch.setattr(club.Club, "_init", init_on_own_machine)
            yield network.torrc

    monkeypatch.setattr(club, "private_torrc", public_torrc)
    assert main(["devnet", "--club", "--once", "--dir", str(folder), "--json"]) == 0
    result = json.loads(capsys.readouterr().out.splitlines()[-1])
    assert (len(result["nodes"]), result["verified"]) == (3, "final")
    assert all(node["chain"]["final_hour"] > result["founder_left_epoch"] for node in result["nodes"])
