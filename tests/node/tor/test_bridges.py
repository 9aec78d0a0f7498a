"""Bridge settings: pasted bridge lines are parsed, and a node with bridges connects only to them."""

import re
import shutil
import tempfile
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from node.exits import UsageError
from node.home.data_directory import Home
from node.tor.bridges import NoTransportError, torrc_of
from node.tor.control import open_control
from node.tor.interface import ManagedTor, TorState, is_private
from node.tor.process import OWN_TORRC_ONLY
from node.tor.supervisor import open_tor
from pipeline.child import child
from tests.node.tor.conftest import PrivateTor
from tests.reservations import free_port
from tests.system.waiting import PATIENCE_S

OBFS4 = f"obfs4 192.0.2.7:443 {'0A' * 20} cert=aB3/+x iat-mode=0"


def bridges_of(folder: Path, setting: str) -> str:
    (folder / "config.toml").write_text(f"[tor]\n{setting}\n")
    return Home(folder).config().tor_bridges


def test_bridge_lines_are_parsed_in_web_page_and_torrc_formats(tmp_path: Path) -> None:
    plain = f"192.0.2.8:9001\n[2001:db8::1]:443 {'0a' * 20}"
    assert bridges_of(tmp_path, f'bridges = "{OBFS4}"') == OBFS4
    assert bridges_of(tmp_path, f"bridges = {OBFS4}") == OBFS4
    assert bridges_of(tmp_path, f"bridges = '''\n# mine\n  Bridge  {OBFS4} \n\n{plain}\n'''") == f"{OBFS4}\n{plain}"
    assert (
        bridges_of(tmp_path, f'bridges = ["{OBFS4}", "{plain.splitlines()[0]}"]') == f"{OBFS4}\n{plain.splitlines()[0]}"
    )
    for wrong in ("bridge.example:443", "192.0.2.7", f"{OBFS4}; rm", "192.0.2.7:70000"):
        with pytest.raises(UsageError, match=r"tor\.bridges is .* must be bridges such as `obfs4 ADDRESS"):
            bridges_of(tmp_path, f'bridges = "{wrong}"')
    with pytest.raises(UsageError, match="put them in the torrc of that tor"):
        bridges_of(tmp_path, f'mode = "system"\ncontrol = "/c"\nbridges = "{OBFS4}"')


def test_advice_names_only_packages_that_debian_has(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(NoTransportError, match=r"not installed: download the Tor Expert Bundle from https://"):
        torrc_of("webtunnel 192.0.2.3:443 url=https://bridge.example/path")
    with pytest.raises(NoTransportError, match="not installed: apt-get install snowflake-client"):
        torrc_of("snowflake 192.0.2.3:80")


def test_snowflake_keeps_its_domain_fronting_with_every_client(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    line = "snowflake 192.0.2.3:80 url=https://broker.example/ fronts=a.example,b.example"
    longest = f"{line} ice=".ljust(len("snowflake 192.0.2.3:80 ") + 510, "x")
    (tmp_path / "snowflake-client").touch(0o700)
    assert torrc_of(line).endswith(f"Bridge {line} front=a.example\n")
    assert torrc_of(f"{line} front=c.example").endswith(f"Bridge {line} front=c.example\n")
    assert torrc_of(longest).endswith(longest.replace("fronts=a.example,b.example", "front=a.example") + "\n")
    (tmp_path / "lyrebird").touch(0o700)
    assert torrc_of(longest).endswith(f"snowflake exec {tmp_path}/lyrebird\nBridge {longest}\n")


def test_pluggable_transport_requires_its_program(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    assert torrc_of("") == ""
    assert torrc_of("192.0.2.8:1\n[::1]:2") == "UseBridges 1\nBridge 192.0.2.8:1\nBridge [::1]:2\n"
    with pytest.raises(NoTransportError, match="obfs4proxy or lyrebird is not installed: apt-get install obfs4proxy"):
        torrc_of(OBFS4)
    with pytest.raises(NoTransportError, match="unknown transport carrier: use a bridge with one of obfs4, "):
        torrc_of("carrier 192.0.2.7:1")
    program = tmp_path / "lyrebird"
    program.touch(0o700)
    assert torrc_of(OBFS4) == f"UseBridges 1\nClientTransportPlugin obfs4 exec {program}\nBridge {OBFS4}\n"


def test_bridges_do_not_make_a_network_private(private_tor_torrc: str) -> None:
    assert is_private(private_tor_torrc)
    assert is_private("  alternateDirAuthority a 127.0.0.1:1 F")
    assert not is_private(f"UseBridges 1\nBridge {OBFS4}\n# DirAuthority a\nUpdateBridgesFromAuthority 0\n")
    assert not is_private("")


@pytest.fixture
def private_tor_torrc() -> str:
    return "TestingTorNetwork 1\nDirAuthority authority orport=5000 no-v2 v3ident=F 127.1.2.1:7000 F\n"


@asynccontextmanager
async def bridge(net: PrivateTor, folder: Path) -> AsyncIterator[tuple[str, dict[str, str]]]:
    """Run a bridge on the private network. Yield its fingerprint and its bridge lines, keyed by transport."""
    port = free_port()
    hidden = free_port()
    (folder / "torrc").write_text(
        f"{net.torrc}DataDirectory {folder}/data\nNickname bridge\nAddress 127.0.0.1\nORPort 127.0.0.1:{port} "
        "IPv4Only\n"
        f"SocksPort 0\nAssumeReachable 1\nBridgeRelay 1\nPublishServerDescriptor 0\nExitRelay 0\nExtORPort auto\n"
        f"Log notice file {folder}/log\nServerTransportPlugin obfs4 exec {shutil.which('obfs4proxy')}\n"
        f"ServerTransportListenAddr obfs4 127.0.0.1:{hidden}\n"
    )
    async with child(["tor", *OWN_TORRC_ONLY, "-f", str(folder / "torrc"), "--quiet"]):
        made = folder / "data" / "pt_state" / "obfs4_bridgeline.txt"
        with trio.fail_after(PATIENCE_S):
            while not made.exists() or "cert=" not in made.read_text():
                await trio.sleep(0.1)
        fingerprint = (folder / "data" / "fingerprint").read_text().split()[1]
        match = re.search(r"cert=\S+ iat-mode=\d", made.read_text())
        assert match is not None
        plain, obfs4 = f"127.0.0.1:{port} {fingerprint}", f"obfs4 127.0.0.1:{hidden} {fingerprint} {match[0]}"
        yield fingerprint, {"": plain, "obfs4": obfs4}


@pytest.mark.component
@pytest.mark.parametrize("transport", ["", "obfs4"])
@pytest.mark.extended
async def test_node_with_bridge_connects_only_to_the_bridge(private_tor: PrivateTor, transport: str) -> None:
    with tempfile.TemporaryDirectory(prefix="br") as directory:
        folder = Path(directory)
        async with bridge(private_tor, folder) as (fingerprint, lines):
            async with open_tor(ManagedTor(folder / "t", private_tor.torrc, lines[transport])) as tor:
                status = tor.status()
                with trio.fail_after(90):
                    while status.state is not TorState.UP:
                        status = await tor.changed(status)
                async with open_control(folder / "t" / "control") as control:
                    relays = (await control.info("orconn-status")).splitlines()
                assert {re.split("[ ~]", relay)[0] for relay in relays} == {f"${fingerprint}"}
