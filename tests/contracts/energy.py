"""Energy costs of the calls on TRON. Payments are also measured at USDT's maximum dynamic energy factor."""

from typing import Final

from consensus.ids import Address
from node.tron.routers import APPLY_CHANGE, CANCEL_CHANGE, CHANGE_DELAY_S, PAUSE, PROPOSE_CHANGE, call, reclaim
from tests.contracts.tvm import (
    DAY_S,
    DISBURSER,
    ISSUER,
    KYC_2,
    KYC_ROUTER,
    PAUSER,
    PLAIN_2,
    SETTINGS,
    USDT,
    V0,
    VOLUNTEER,
    Tron,
    payment,
)

HIGHEST_FACTOR: Final = 34_000
"""The factor that TRON mainnet applies to its most used contract: a surcharge of 3.4 times the energy."""


def _transfer() -> dict[str, int]:
    tron, data = Tron(), call("transfer(address,uint256)", VOLUNTEER.address, 1)
    return {
        "TestUSDT.transfer, to who has none": tron.send(ISSUER, USDT, data).energy,
        "TestUSDT.transfer, to who has some": tron.send(ISSUER, USDT, data).energy,
    }


def _payment_costs(router: Address, name: str, factor: int) -> dict[str, int]:
    """Measure a payment to an empty account, and another to it a day later. The router has already paid others."""
    tron, dear = Tron(), ", USDT at its dearest" if factor else ""
    tron.pay(router, payment(0, DISBURSER))
    tron.now_s += DAY_S
    tron.factors = {USDT: factor}
    first = tron.pay(router, payment(1)).energy
    tron.now_s += DAY_S
    return {
        f"{name}, to who has none{dear}": first,
        f"{name}, to who has some{dear}": tron.pay(router, payment(2)).energy,
    }


def _successors() -> dict[str, int]:
    """Measure the routers that replace others. The first payment also retires a predecessor of version 2."""
    costs = {}
    for version, earlier in ((1, [V0, KYC_ROUTER]), (2, [PLAIN_2])):
        tron, plain = Tron(), Address(b"\x33" * 20)
        tron.create_pair(plain, Address(b"\x44" * 20), earlier=earlier)
        name = f"PayoutRouter2.disburse, after routers of version {version}"
        costs[f"{name}, first, to who has none"] = tron.pay(plain, payment(1)).energy
        costs[f"{name}, to who has some"] = tron.pay(plain, payment(2)).energy
    return costs


def _changes() -> dict[str, int]:
    tron = Tron()
    costs = {"proposeChange": tron.send(DISBURSER, PLAIN_2, call(PROPOSE_CHANGE, *SETTINGS.words)).energy}
    costs["cancelChange"] = tron.send(DISBURSER, PLAIN_2, CANCEL_CHANGE).energy
    tron.send(DISBURSER, PLAIN_2, call(PROPOSE_CHANGE, *SETTINGS.words))
    tron.now_s += CHANGE_DELAY_S
    return costs | {"applyChange": tron.send(DISBURSER, PLAIN_2, call(APPLY_CHANGE, *SETTINGS.words)).energy}


def energies() -> dict[str, int]:
    """Return the energy cost of each call by name."""
    tron = Tron()
    return {
        **{f"{contract}, created": energy for contract, energy in tron.created.items()},
        **_transfer(),
        **_payment_costs(V0, "PayoutRouterV0.disburse", 0),
        **_payment_costs(V0, "PayoutRouterV0.disburse", HIGHEST_FACTOR),
        **_payment_costs(KYC_ROUTER, "PayoutRouterKYC.disburseKYC", 0),
        **_payment_costs(KYC_ROUTER, "PayoutRouterKYC.disburseKYC", HIGHEST_FACTOR),
        **_payment_costs(PLAIN_2, "PayoutRouter2.disburse", 0),
        **_payment_costs(PLAIN_2, "PayoutRouter2.disburse", HIGHEST_FACTOR),
        **_payment_costs(KYC_2, "PayoutRouterKYC2.disburseKYC", 0),
        **_payment_costs(KYC_2, "PayoutRouterKYC2.disburseKYC", HIGHEST_FACTOR),
        **_successors(),
        **_changes(),
        "pause": tron.send(PAUSER, V0, PAUSE).energy,
        "reclaim": tron.send(DISBURSER, V0, reclaim(1)).energy,
    }
