"""An in-memory TRON VM with a token and the routers of both versions, test accounts and a settable clock."""

from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from eth.constants import BLANK_ROOT_HASH
from eth.db.atomic import AtomicDB

from consensus.ids import Address, Digest, keccak256
from node.ethereum.secp256k1 import address_of, sign_digest
from node.testbed.sandbox.ledger import RULES
from node.testbed.sandbox.tvm import CodeRun, run, state_at
from node.tron.routers import (
    Attestation,
    Caps,
    Disbursement,
    RouterSettings,
    attestation,
    call,
    chain_id,
    disburse,
    disburse_kyc,
    kyc_router_2,
    plain_router_2,
    refusal,
    router,
    worthless_usdt,
)

GENESIS: Final = keccak256(b"a TRON of the tests")
DAY_S: Final = 86_400
BEGAN_S: Final = 20_000 * DAY_S
ENERGY: Final = 10_000_000
SUPPLY: Final = 10**15
KYC: Final = keccak256(b"what the compliance key's owner has of somebody")
CAPS: Final = Caps(1_000_000_000, 2_000_000_000, 1_500_000_000)


class Party(NamedTuple):
    """A test account with its secret key."""

    secret: bytes
    address: Address


def party(name: str) -> Party:
    """Return the account derived from a name."""
    secret = keccak256(name.encode())
    return Party(secret, address_of(secret))


ISSUER, DISBURSER, PAUSER, COMPLIANCE, VOLUNTEER, OTHER = map(party, ("issuer", "disburser", "pauser", "kyc", "v", "o"))
USDT, V0, KYC_ROUTER = (Address(keccak256(name)[12:]) for name in (b"usdt", b"v0", b"router"))
PLAIN_2, KYC_2 = (Address(keccak256(name)[12:]) for name in (b"plain 2", b"kyc 2"))
SETTINGS: Final = RouterSettings(COMPLIANCE.address, PAUSER.address, CAPS)


class Tron:
    """An isolated TRON state in which each router holds a tenth of the supply.

    `now_s` is the time of the next calls, and `factors` are the dynamic energy factors by contract.
    """

    def __init__(self, caps: Caps = CAPS) -> None:
        self.now_s = BEGAN_S
        self.factors: Mapping[bytes, int] = {}
        self._state: Any = None
        self._db, self._root = AtomicDB(), BLANK_ROOT_HASH
        self.created = {
            "TestUSDT": self.create(ISSUER, USDT, worthless_usdt(SUPPLY)).energy,
            "PayoutRouterV0": self.create(ISSUER, V0, router(USDT, DISBURSER.address, PAUSER.address, caps)).energy,
            "PayoutRouterKYC": self.create(
                ISSUER, KYC_ROUTER, router(USDT, DISBURSER.address, PAUSER.address, caps, COMPLIANCE.address)
            ).energy,
        }
        self._plain = {V0}
        self.created |= self.create_pair(PLAIN_2, KYC_2, SETTINGS._replace(caps=caps))
        for address in (V0, KYC_ROUTER):
            self.send(ISSUER, USDT, call("transfer(address,uint256)", address, SUPPLY // 10))

    def create_pair(
        self, plain: Address, kyc: Address, settings: RouterSettings = SETTINGS, earlier: Sequence[Address] = ()
    ) -> dict[str, int]:
        """Deploy and fund routers of version 2, and return the energy of each deployment."""
        done = {
            "PayoutRouter2": self.create(ISSUER, plain, plain_router_2(USDT, DISBURSER.address, settings, earlier)),
            "PayoutRouterKYC2": self.create(ISSUER, kyc, kyc_router_2(plain)),
        }
        assert {deployment.result for deployment in done.values()} == {"SUCCESS"}
        self._plain.add(plain)
        for address in (plain, kyc):
            self.send(ISSUER, USDT, call("transfer(address,uint256)", address, SUPPLY // 10))
        return {name: deployment.energy for name, deployment in done.items()}

    def create(self, who: Party, address: Address, code: bytes) -> CodeRun:
        """Deploy a contract at the given address."""
        return self._run(who, address, b"", code)

    def send(self, who: Party, contract: Address, data: bytes) -> CodeRun:
        """Call a contract from an account."""
        return self._run(who, contract, data, None)

    def ask(self, contract: Address, function: str, *said: Any) -> int:
        """Call a view and return its first word as an integer."""
        return int.from_bytes(self.send(OTHER, contract, call(function, *said)).output[:32], "big")

    def has(self, account: Address) -> int:
        """Return an account's balance in micro-USDT."""
        return self.ask(USDT, "balanceOf(address)", account)

    def pay(self, address: Address, payment: Disbursement, who: Party = DISBURSER) -> CodeRun:
        """Pay through a router, with an attestation if the router requires one."""
        if address in self._plain:
            return self.send(who, address, disburse(payment))
        return self.send(who, address, disburse_kyc(payment, self.attest(payment, router=address)))

    def attest(self, payment: Disbursement, by: Party = COMPLIANCE, router: Address = KYC_ROUTER) -> Attestation:
        """Return an attestation for a payment, valid for one hour."""
        expires_s = self.now_s + 3_600
        return Attestation(
            KYC, expires_s, sign_digest(by.secret, attestation(GENESIS, router, payment, KYC, expires_s))
        )

    def _run(self, who: Party, address: Address, data: bytes, code: bytes | None) -> CodeRun:
        state = state_at(self._db, self._root, 1, 1_000 * self.now_s, bytes(20), chain_id(GENESIS), 100, rules=RULES)
        state.factors = self.factors
        done = run(state, who.address, address, data, 0, ENERGY, code)
        self._root = state.make_state_root()
        state.persist()
        return done


def payment(number: int, to: Party = VOLUNTEER, amount: int = 10_000_000) -> Disbursement:
    """Return a payment whose ID is derived from `number`."""
    return Disbursement(Digest(number.to_bytes(32, "big")), to.address, amount)


def revert_message(done: Any) -> str:
    assert done.result == "REVERT", done
    return refusal(done.output)
