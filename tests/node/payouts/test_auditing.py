"""The manual's tronpy program compares a payroll with the routers' events, and routers are deployed with their ABI."""

import re
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio

from consensus.ids import Digest, Millis
from consensus.records import pack
from consensus.rewards.revenue import USDT
from node.control.server import ControlServer
from node.exits import UsageError
from node.payouts.books.income import ignore_progress
from node.payouts.multisig.setup import BANDWIDTH_SPARE, FOUNDING, PayoutSetup, PayoutsWanted
from node.payouts.payrolls.payroll import PeriodSpan, Snapshot, calculate_payroll
from node.payouts.payrolls.payroll_api import PayrollApi
from node.tron import routers, transactions
from node.tron.addresses import format_address
from tests.audit_programs import ROOT, write_program
from tests.node.payouts.bank import ME, OTHER, PAYEE, SECRET, TRX, bank
from tests.node.payouts.commands import typed
from tests.node.payouts.payer import NETWORK, PEOPLE, SIGNERS, FixedPayroll, paying, sending
from tests.node.payouts.payout_homes import home_with_payouts

pytestmark = [pytest.mark.component, pytest.mark.extended]

HOLDER, WORKER, SMALL = PEOPLE[:3]
BALANCES = {HOLDER: 600, WORKER: 399, SMALL: 1}


def payroll_of(income: int, balances=BALANCES) -> FixedPayroll:
    fixed = FixedPayroll()
    snapshot = Snapshot(9, Digest(bytes(32)), balances, [WORKER])
    fixed.made = calculate_payroll(NETWORK, PeriodSpan(0, Millis(0), Millis(1)), snapshot, income, None)
    return fixed


async def test_payments_are_compared_with_the_payroll(tmp_path: Path) -> None:
    program = write_program("payments.py", tmp_path)
    right = payroll_of(5_000 * USDT)
    async with paying(tmp_path / "box") as net, trio.open_nursery() as nursery:
        home, stored = home_with_payouts(tmp_path / "home", net.payouts), tmp_path / "0.payroll"
        calculator = SimpleNamespace(last=0, name="club", file_of=lambda _: (stored, True))
        control = ControlServer(home.path)
        PayrollApi(calculator, ()).register(control)
        await nursery.start(control.serve)

        async def audit(name: str, payroll: FixedPayroll) -> tuple[int, list[str], str]:
            """Return the program's exit code, the accounts that it reports as different, and all its output."""
            calculator.known = lambda period, _progress: payroll.closed(period)
            stored.write_bytes(pack(payroll.made))
            code, shown = await typed(home, "payroll", "show", "0", "--csv", f"{tmp_path / name}.csv", as_json=True)
            assert code == 0, shown
            (file := tmp_path / f"{name}.json").write_text(shown)
            pair = map(format_address, net.payouts.all_routers)
            command = [ROOT / ".venv/oracle/bin/python", "-I", program, net.box.url, file, *pair]
            done = await trio.run_process(command, capture_stdout=True, capture_stderr=True, check=False, cwd=ROOT)
            assert not done.stderr, done.stderr.decode()
            said = done.stdout.decode()
            return done.returncode, re.findall(r"^DIFFERENT: (\w+)", said, re.M), said

        holder, worker, small = map(format_address, BALANCES)
        assert (await audit("unpaid", right))[:2] == (1, [holder, worker])

        await net.box.skip(12_000)  # more blocks than one query may cover
        batch = net.attested(await net.prepare(right))
        async with sending(net.tron, net.store, net.payouts, tmp_path) as post:
            await post.send(net.signed(batch, *SIGNERS[:2]))
        code, different, said = await audit("paid", right)
        assert (code, different) == (0, [])
        listed = {account: round(float(usdt) * USDT) for account, usdt in re.findall(r"^(\w+): (\S+) USDT", said, re.M)}
        assert listed == {holder: await net.has(HOLDER), worker: await net.has(WORKER)}
        assert said.endswith("not in this payroll: 0.\n")

        assert (await audit("overpaid", payroll_of(4_000 * USDT)))[:2] == (1, [holder, worker])
        assert (await audit("underpaid", payroll_of(50_000 * USDT)))[:2] == (1, [holder, worker, small])

        advice = (ROOT / "docs/reference/upgrading.md").read_text()  # for routers without an ABI
        (own_abi,) = re.findall(r"`(router\.abi = .*?)`", advice)
        loop = "routers):\n"
        Path(program).write_text(Path(program).read_text().replace(loop, f"{loop}    {own_abi}\n"))
        assert (await audit("own-abi", right))[2] == said
        nursery.cancel_scope.cancel()


async def test_set_up_continues_one_that_deployed_a_router_without_its_abi(tmp_path, monkeypatch) -> None:
    async with bank(tmp_path) as on:
        await on.done(transactions.TrxTransfer(on.payouts.treasury, ME, 2_000 * TRX))
        wanted = PayoutsWanted(on.payouts.usdt, (ME, PAYEE, OTHER), PAYEE, routers.Caps(USDT, USDT), 0)
        genesis = await on.tron.genesis()

        async def interrupt(step: str) -> None:
            if step == "creating the kyc router":
                raise InterruptedError

        with monkeypatch.context() as earlier, pytest.raises(InterruptedError):
            earlier.setattr(routers, "deployment", transactions.Deploy)
            await PayoutSetup(on.tron, on.outbox, NETWORK, SECRET, interrupt).run(genesis, wanted)
        begun = on.outbox.status((FOUNDING, "router")).raw
        setup = PayoutSetup(on.tron, on.outbox, NETWORK, SECRET, ignore_progress)
        with pytest.raises(UsageError, match="different values"):
            await setup.run(genesis, wanted._replace(compliance=OTHER))
        assert (await setup.run(genesis, wanted)).router == transactions.deployed_at(begun, ME)
        assert transactions.read(on.outbox.status((FOUNDING, "kyc_router")).raw).operation.abi

        # With the most former routers that a network file can name, a router's bytes stay within their share.
        code = routers.plain_router_2(ME, ME, routers.RouterSettings(ME, ME, wanted.caps), [ME] * 32)
        raw = transactions.draft(routers.deployment(ME, code, "router"), await on.tron.head(), 1, 2)
        assert (len(raw) + 200) * (await on.tron.prices()).byte < BANDWIDTH_SPARE
