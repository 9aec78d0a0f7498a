"""The check of the TRON nodes in `tron.nodes`.

`doctor` itself never leaves this machine: it asks the running daemon, which already talks to these nodes through Tor.
Without a daemon it checks only nodes on loopback.
"""

from collections.abc import Iterator, Sequence

import trio

from node.alerts.findings import Finding
from node.control.client import NoDaemonError, ask
from node.exits import CommandError, UnavailableError, UsageError
from node.home.data_directory import Home
from node.net.endpoints import Endpoint
from node.network_spec.membership import current_payouts, joined_network
from node.payouts.calls import TRON_CHECK
from node.runtime.nursery import bare_nursery
from node.text.console import shell_word
from node.tron.node_settings import TronNodeSettings, parse_nodes
from node.tron.nodes.requirements import TronProblem
from node.tron.worker_client import create_client


def tron_nodes(home: Home, *, is_offline: bool = False) -> Iterator[Finding]:
    """Check the entries and their key files and then, unless `is_offline`, the nodes themselves."""
    entries = home.config().tron_nodes.split()
    try:
        nodes = parse_nodes(entries)
    except UsageError as error:
        yield Finding("tron.invalid", str(error), stops=True)
        return
    if len(nodes) == 1:
        yield Finding(
            "tron.alone",
            "only one TRON node is configured, so its responses cannot be compared: add one from another operator to "
            "tron.nodes",
        )
    for node in nodes:
        yield from _key_file(home, node)
    if is_offline:
        return
    try:
        problems = _ask_nodes(home, entries, nodes)
    except CommandError as error:
        yield Finding("tron.unchecked", f"the TRON nodes were not checked: {error}")
        return
    for requirement, message in problems:
        yield Finding(f"tron.{requirement}", message)


def _key_file(home: Home, node: TronNodeSettings) -> Iterator[Finding]:
    try:
        node.read_key(home.path)
    except UnavailableError as error:
        yield Finding("tron.key", str(error))
        return
    if node.key_file is None:
        return
    file = (home.path / node.key_file).resolve()
    if file.stat().st_mode & 0o004 and not file.is_relative_to(home.path.resolve()):
        yield Finding(
            "tron.key",
            f"every user can read the API key of the TRON node {node.name}: run `chmod o-r {shell_word(file)}`",
        )


def _ask_nodes(home: Home, entries: Sequence[str], nodes: Sequence[TronNodeSettings]) -> list[TronProblem]:
    try:
        result = ask(home.path, TRON_CHECK)
    except NoDaemonError as error:
        if any(node.needs_tor for node in nodes):
            raise UnavailableError(
                "only the daemon reaches them through Tor, so start it with `lucid-node run` and try again"
            ) from error
        return trio.run(check_nodes, home, entries, None)
    if not result["nodes"]:
        raise UnavailableError("the daemon uses none, so restart it, and check that its network has a chain")
    if result["nodes"] != [node.name for node in nodes]:
        raise UnavailableError("the daemon uses other TRON nodes than config.toml names, so restart it")
    return [TronProblem(**problem) for problem in result["problems"]]


async def check_nodes(home: Home, entries: Sequence[str], socks: Endpoint | None) -> list[TronProblem]:
    """Check nodes without the daemon. Those on other machines need `socks`. Raises CommandError."""
    client = create_client(entries, socks, may_be_plain=True, directory=home.path)
    payouts = current_payouts(joined_network(home))
    async with bare_nursery() as nursery:
        await nursery.start(client.run)
        problems = await client.check(*(() if payouts is None else (payouts.tron, payouts.usdt)))
        nursery.cancel_scope.cancel()
    return problems
