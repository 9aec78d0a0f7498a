"""The sandbox's account state and transaction execution: TRX, stakes, bandwidth, energy, permissions and contracts.

`execute` returns a new state and a receipt, or raises TransactionRefusedError and changes nothing. A block's state is
never modified, so old states can serve solid queries and forks.

Bandwidth is paid entirely from one source: staked, else free, else burned TRX. Energy is paid from the stake as far as
that goes. Used resources recover within a day (usage.py).

Source: java-tron 4.8.0, its processors and actuators and Wallet.broadcastTransaction, whose messages these are.
"""

from collections.abc import Callable, Mapping
from copy import copy
from typing import Any, Final, NamedTuple, TypedDict

from eth.constants import BLANK_ROOT_HASH
from eth.db.atomic import AtomicDB

from consensus.encoding import MalformedError
from consensus.errors import LucidError
from consensus.ids import Address, Digest, keccak256
from consensus.time_units import DAY_MS
from node.ethereum.secp256k1 import signer_of_digest
from node.testbed.sandbox import tvm
from node.testbed.sandbox.parameters import PARAMETERS
from node.testbed.sandbox.usage import Usage
from node.testbed.sandbox.wire import PERMISSION, TYPES, long, operation, sha256, without_zeros
from node.tron.addresses import format_address

TRX: Final = 1_000_000
RULES: Final = 2
"""The version of the sandbox's rules. A stored block replays under those that it was mined with.

Version 1 dates a transaction by its own block, prices memory like Ethereum, and lets each use restart the recovery.
"""
BANDWIDTH = 0
ENERGY = 1
FREE = 2
RECEIPT_BYTES: Final = 64
"""The bandwidth charged for a transaction's result."""
_ACTIVE_OPERATIONS: Final = bytes.fromhex("7fff1fc0033ec30f") + bytes(24)
_OTHERS_STAKED: Final = (25_000_000_000 * TRX, 19_000_000_000 * TRX)
"""The sun that other accounts have staked for bandwidth and for energy, which determines the yield of a stake."""
_TOTALS: Final = ("getTotalNetLimit", "getTotalEnergyCurrentLimit")
_KNOWN_OPERATIONS: Final = int.from_bytes(bytes.fromhex("7fff1fc0037ec30f"), "little")
_PERMISSION_KEYS_MAX = 5
_PERMISSION_NAME_MAX = 32
_ACTIVES_MAX = 8
_UNFREEZING_MAX = 32


class TransactionRefusedError(LucidError):
    """A transaction that cannot be included in a block, with java-tron's error code."""

    def __init__(self, code: str, sentence: str) -> None:
        super().__init__(sentence)
        self.code = code


class SandboxAccount(NamedTuple):
    """An account, except for its TRX, which the virtual machine stores. Pairs are (bandwidth, energy), in sun."""

    created_ms: int
    is_contract: bool = False
    staked: tuple[int, ...] = (0, 0)
    unfreezing: tuple[tuple[int, int, int], ...] = ()
    """The resource, the amount in sun, and the release time of each pending unstaking."""
    used: tuple[Usage, ...] = (Usage(),) * 3
    """The usage of bandwidth, energy and free bandwidth."""
    owner: Any = None
    """The owner permission, if it was ever changed."""
    actives: tuple[Any, ...] = ()
    operated_ms: int = 0
    """The time of its newest transaction."""


class BlockMoment(NamedTuple):
    """The context of the block that contains a transaction."""

    number: int
    ms: int
    chain: int
    witness: Address
    parent_ms: int = 0
    """The time of the block before it, which is the present for everything but a contract's code."""
    rules: int = RULES


class SandboxWorld:
    """The state of all accounts at a block."""

    def __init__(self, faucet: Address, ms: int) -> None:
        self.db = AtomicDB()
        self.root = BLANK_ROOT_HASH
        self.accounts: dict[bytes, SandboxAccount] = {faucet: SandboxAccount(ms)}
        self.contracts: dict[bytes, Any] = {}
        self.factors: dict[bytes, int] = {}
        self.loans: dict[tuple[bytes, bytes, int], int] = {}
        self.staked: tuple[int, ...] = _OTHERS_STAKED
        self.parameters = PARAMETERS
        self.steps_per_ms = tvm.STEPS_PER_MS
        """The speed of the block producer."""
        evm = self.evm(BlockMoment(0, ms, 0, faucet))
        evm.set_balance(faucet, 10**10 * TRX)
        self.commit(evm)

    def evm(self, at: BlockMoment) -> Any:
        """Return the EVM state (balances, code and storage), for reading or modifying."""
        price = self.parameters["getEnergyFee"]
        return tvm.state_at(self.db, self.root, *at[:2], at.witness, at.chain, price, rules=at.rules)

    def step_limit(self, steps_per_ms: int) -> int:
        """Return the steps that a node of this speed makes within TRON's CPU limit."""
        return self.parameters["getMaxCpuTimeOfOneTx"] * steps_per_ms

    def commit(self, evm: Any) -> None:
        """Commit the changes made to an EVM state."""
        evm.lock_changes()
        evm.persist()
        self.root = evm.state_root

    def copy(self) -> "SandboxWorld":
        """Return a copy that can be modified."""
        other = copy(self)
        for name in ("accounts", "contracts", "factors", "loans"):
            setattr(other, name, dict(getattr(self, name)))
        return other

    def permission(self, address: bytes, number: int) -> Any:
        """Return an account's permission (its signing keys and threshold) by ID, or None.

        An account that does not exist yet has the two default permissions.
        """
        holding = self.accounts.get(address) or SandboxAccount(0)
        own = [{"address": long(address), "weight": 1}]
        if number == 0:
            return holding.owner or PERMISSION(permission_name="owner", threshold=1, keys=own)
        if holding.owner is None and number == 2:
            return PERMISSION(
                threshold=1, keys=own, type=2, id=2, permission_name="active", operations=_ACTIVE_OPERATIONS
            )
        return next((active for active in holding.actives if active.id == number), None)

    def lent(self, address: bytes, kind: int, side: int = 0) -> int:
        """Return the staked sun whose bandwidth or energy an account has lent, or with `side` 1 has borrowed."""
        return sum(sun for loan, sun in self.loans.items() if (loan[side], loan[2]) == (address, kind))

    def stake(self, address: bytes, kind: int) -> int:
        """Return the staked and the borrowed sun from which an account has its bandwidth or energy."""
        return self.accounts[address].staked[kind] + self.lent(address, kind, 1)

    def yield_of(self, sun: int, kind: int) -> int:
        """Return the daily bandwidth or energy of a stake."""
        return sun * self.parameters[_TOTALS[kind]] // (self.staked[kind] // TRX * TRX)

    def limit(self, address: bytes, kind: int) -> int:
        """Return an account's daily allowance of staked bandwidth, energy or free bandwidth, as a node reports it."""
        if kind == FREE:
            return self.parameters["getFreeNetLimit"]
        return self.yield_of(self.stake(address, kind), kind)

    def lendable(self, address: bytes, kind: int, ms: int) -> int:
        """Return the staked sun that an account can lend: the part whose bandwidth or energy is not used up."""
        holding = self.accounts[address]
        spent = holding.used[kind].at(ms) * (self.staked[kind] // TRX * TRX) // self.parameters[_TOTALS[kind]]
        return max(0, holding.staked[kind] - max(0, spent - self.lent(address, kind, 1)))


def _with(pair: tuple[Any, ...], at: int, value: Any) -> tuple[Any, ...]:
    return (*pair[:at], value, *pair[at + 1 :])


def signer(name: Digest, signature: bytes) -> Address:
    """Recover a transaction's signer. Raises TransactionRefusedError for an invalid signature."""
    try:
        return signer_of_digest(name, signature[:64] + bytes([signature[64] % 27]))  # some clients add 27
    except (MalformedError, IndexError) as error:
        raise _bad_signature(f"{signature.hex()} is not a valid signature: {error}") from error


def _bad_signature(why: str) -> TransactionRefusedError:
    return TransactionRefusedError("SIGERROR", f"Validate signature error: {why}")


def check_signatures(world: SandboxWorld, transaction: Any) -> tuple[Any, int, list[Address]]:
    """Return a transaction's permission, the total weight of its signatures, and the signers.

    Raises TransactionRefusedError.
    """
    contract = transaction.raw_data.contract[0]
    txid = sha256(transaction.raw_data.SerializeToString())
    permission = world.permission(operation(contract).owner_address[1:], contract.Permission_id)
    if permission is None:
        raise _bad_signature("permission isn't exit")
    if permission.type == 2 and not permission.operations[contract.type // 8] >> contract.type % 8 & 1:
        raise _bad_signature("Permission denied")
    if (count := len(transaction.signature)) > len(permission.keys):
        raise _bad_signature(f"Signature count is {count} more than key counts of permission : {len(permission.keys)}")
    weights = {key.address[1:]: key.weight for key in permission.keys}
    signers = list[Address]()
    for signature in transaction.signature:
        who = signer(txid, signature)
        if who not in weights:
            raise _bad_signature(
                f"{signature.hex()} is signed by {format_address(who)} but it is not contained of permission."
            )
        if who in signers:
            raise _bad_signature(f"{format_address(who)} has signed twice!")
        signers.append(who)
    return permission, sum(weights[who] for who in signers), signers


class ResourceReceipt(TypedDict, total=False):
    """The resources that a transaction used, in java-tron's format."""

    net_usage: int
    net_fee: int
    energy_usage: int
    energy_fee: int
    energy_usage_total: int
    energy_penalty_total: int
    result: str


class EventJson(TypedDict, total=False):
    """An event in java-tron's format, in hex."""

    address: str
    topics: list[str]
    data: str


class TransactionInfo(TypedDict, total=False):
    """A transaction's receipt in java-tron's format, which omits zero and empty values."""

    id: str
    blockNumber: int
    blockTimeStamp: int
    fee: int
    receipt: ResourceReceipt
    contract_address: str
    contractResult: list[str]
    result: str
    resMessage: str
    log: list[EventJson]
    withdraw_expire_amount: int


def count_signers(world: SandboxWorld, transaction: Any) -> int:
    """Return the number of a transaction's signers. Raises TransactionRefusedError unless they suffice."""
    permission, weight, signers = check_signatures(world, transaction)
    if weight < permission.threshold:
        raise _bad_signature("sig error" if signers else "miss sig or contract")
    return len(signers)


def execute(
    world: SandboxWorld, at: BlockMoment, transaction: Any, signers: int, *, is_new: bool = False
) -> tuple[SandboxWorld, TransactionInfo]:
    """Return the state after a transaction, and its receipt in java-tron's format. Raises TransactionRefusedError.

    `is_new` marks a transaction that is being broadcast. Some checks apply only to such a one, because stored chains
    can contain what they refuse, and must replay to the same blocks.
    """
    execution = _Execution(world.copy(), at, transaction, is_new=is_new)
    execution.run(signers)
    return execution.world, execution.info


class _Execution:
    """The execution of one transaction."""

    def __init__(self, world: SandboxWorld, at: BlockMoment, transaction: Any, *, is_new: bool) -> None:
        self.world = world
        self._is_new = is_new
        self._at = at
        self._now = at.parent_ms if at.rules > 1 else at.ms
        self._raw = transaction.raw_data
        self._bytes = transaction.ByteSize() + RECEIPT_BYTES
        self._id = sha256(self._raw.SerializeToString())
        self._does = operation(self._raw.contract[0])
        self._owner = Address(self._does.owner_address[1:])
        self._evm = world.evm(at)
        self._fee = 0
        self._receipt: ResourceReceipt = {}
        self.info: TransactionInfo = {"id": self._id.hex(), "contractResult": [""], "receipt": self._receipt}

    def run(self, signatures: int) -> None:
        """Charge the fees, then apply the operation."""
        self._check(self._owner in self.world.accounts, f"account [{format_address(self._owner)}] does not exist")
        if signatures > 1:
            self._pay(self.world.parameters["getMultiSignFee"])
        if self._raw.data:
            self._pay(self.world.parameters["getMemoFee"])
        self._pay_bandwidth()
        _OPERATIONS[TYPES[self._raw.contract[0].type]](self)
        self.world.commit(self._evm)
        if self._fee:
            self.info["fee"] = self._fee

    # ------------------------------------------------------------------ fees

    @property
    def _holding(self) -> SandboxAccount:
        return self.world.accounts[self._owner]

    def _change(self, **fields: Any) -> None:
        self.world.accounts[self._owner] = self._holding._replace(**fields)

    def _check(self, is_so: Any, otherwise: str) -> None:
        if not is_so:
            raise TransactionRefusedError("CONTRACT_VALIDATE_ERROR", f"Contract validate error : {otherwise}")

    def _pay(self, sun: int, otherwise: str = "") -> None:
        """Deduct a fee in sun from the sender's balance. Raises TransactionRefusedError if the balance is too low.

        `otherwise` is the operation's own message. The general fees share one that does not name the fee.
        """
        if self._evm.get_balance(self._owner) < sun:
            self._check(not otherwise, otherwise)
            # the spelling is java-tron's
            raise TransactionRefusedError("BANDWITH_ERROR", "Account resource insufficient error.")
        self._evm.delta_balance(self._owner, -sun)
        self._fee += sun

    def _used(self, kind: int) -> int:
        usage = self._holding.used[kind]
        return usage.at(self._now) if self._at.rules > 1 else usage.at_by_version_1(self._now)

    def _left(self, kind: int) -> int:
        """Return what the sender can still use. The VM counts only whole staked TRX, unlike a node's reports."""
        limit = self.world.limit(self._owner, kind)
        if kind == ENERGY or (kind == BANDWIDTH and self._at.rules == 1):
            limit = self.world.yield_of(self.world.stake(self._owner, kind) // TRX * TRX, kind)
        return max(0, limit - self._used(kind))

    def _use(self, kind: int, amount: int) -> None:
        usage = Usage(self._used(kind) + amount, self._now)
        if self._at.rules > 1:
            before = Usage(self._used(kind), self._now) if kind == FREE else self._holding.used[kind]
            usage = before.plus(amount, self._now)
        self._change(used=_with(self._holding.used, kind, usage))

    def _pay_bandwidth(self) -> None:
        self._change(operated_ms=self._now)
        makes = getattr(self._does, "to_address", self._does.owner_address)[1:] not in self.world.accounts
        for kind in (BANDWIDTH,) if makes else (BANDWIDTH, FREE):
            if self._left(kind) >= self._bytes:
                self._use(kind, self._bytes)
                self._receipt["net_usage"] = self._bytes
                return
        fee = (
            self.world.parameters["getCreateAccountFee"]
            if makes
            else self._bytes * self.world.parameters["getTransactionFee"]
        )
        self._pay(fee)
        self._receipt["net_fee"] = fee

    # ------------------------------------------------------------------ TRX and accounts

    def _transfer(self) -> None:
        to = self._does.to_address[1:]
        sun = self._does.amount
        too_little = "Validate TransferContract error, balance is not sufficient."
        self._check(len(to) == 20, "Invalid toAddress!")
        self._check(to != self._owner, "Cannot transfer TRX to yourself.")
        self._check(sun > 0, "Amount must be greater than 0.")
        if self.world.parameters["getForbidTransferToContract"]:
            self._check(to not in self.world.contracts, "Cannot transfer TRX to a smartContract.")
        if to not in self.world.accounts:
            self._pay(self.world.parameters["getCreateNewAccountFeeInSystemContract"], too_little)
            self.world.accounts[to] = SandboxAccount(self._now)
        self._check(self._evm.get_balance(self._owner) >= sun, too_little)
        self._evm.delta_balance(self._owner, -sun)
        self._evm.delta_balance(to, sun)

    def _permit(self) -> None:
        asked = self._does
        self._check(
            asked.HasField("owner") and 1 <= len(asked.actives) <= _ACTIVES_MAX,
            "a permission update needs an owner permission and 1 to 8 active permissions",
        )
        for one in (asked.owner, *asked.actives):
            self._check(1 <= len(one.keys) <= _PERMISSION_KEYS_MAX, "a permission must have 1 to 5 keys")
            self._check(len({key.address for key in one.keys}) == len(one.keys), "a key appears twice in a permission")
            self._check(
                0 < one.threshold <= sum(key.weight for key in one.keys),
                "the weights of a permission's keys do not reach its threshold, or the threshold is not positive",
            )
        self._check(
            all(len(active.operations) == 32 for active in asked.actives),
            "an active permission's mask of allowed operations must have 32 bytes",
        )
        if self._is_new:
            self._check_new_permissions()
        self._pay(self.world.parameters["getUpdateAccountPermissionFee"], "balance is not sufficient")
        for number, permission in enumerate(asked.actives, 2):
            permission.id = number
            permission.type = 2
        asked.owner.id = 0
        self._change(owner=asked.owner, actives=tuple(asked.actives))

    def _check_new_permissions(self) -> None:
        for one in (self._does.owner, *self._does.actives):
            self._check(len(one.permission_name) <= _PERMISSION_NAME_MAX, "permission's name is too long")
            unknown = int.from_bytes(one.operations, "little") & ~_KNOWN_OPERATIONS
            self._check(not unknown, f"{(unknown & -unknown).bit_length() - 1} isn't a validate ContractType")

    # ------------------------------------------------------------------ stakes

    def _resource(self) -> int:
        kind: int = self._does.resource
        self._check(kind in {BANDWIDTH, ENERGY}, "ResourceCode error, valid ResourceCode[BANDWIDTH、ENERGY]")
        return kind

    def _stake(self, kind: int, sun: int) -> None:
        """Change the sender's stake for bandwidth or energy by `sun`, which may be negative."""
        self._change(staked=_with(self._holding.staked, kind, self._holding.staked[kind] + sun))
        self.world.staked = _with(self.world.staked, kind, self.world.staked[kind] + sun)

    def _freeze(self) -> None:
        kind = self._resource()
        sun = self._does.frozen_balance
        self._check(sun > 0, "frozenBalance must be positive")
        self._check(sun >= TRX, "frozenBalance must be greater than or equal to 1 TRX")
        self._check(
            sun <= self._evm.get_balance(self._owner), "frozenBalance must be less than or equal to accountBalance"
        )
        self._evm.delta_balance(self._owner, -sun)
        self._stake(kind, sun)

    def _unfreeze(self) -> None:
        kind = self._resource()
        sun = self._does.unfreeze_balance
        self._check(self._holding.staked[kind], f"no frozenBalance({('BANDWIDTH', 'Energy')[kind]})")
        self._check(0 < sun <= self._holding.staked[kind], f"Invalid unfreeze_balance, [{sun}] is error")
        self._check(
            len(self._holding.unfreezing) < _UNFREEZING_MAX,
            "Invalid unfreeze operation, unfreezing times is over limit",
        )
        self._collect()
        self._stake(kind, -sun)
        due = self._now + self.world.parameters["getUnfreezeDelayDays"] * DAY_MS
        self._change(unfreezing=(*self._holding.unfreezing, (kind, sun, due)))

    def _collect(self) -> int:
        """Return unstaked TRX whose waiting period has ended to the balance."""
        waiting = self._holding.unfreezing
        sun = sum(entry[1] for entry in waiting if entry[2] <= self._now)
        if sun:
            self._evm.delta_balance(self._owner, sun)
            self._change(unfreezing=tuple(entry for entry in waiting if entry[2] > self._now))
            self.info["withdraw_expire_amount"] = sun
        return sun

    def _withdraw(self) -> None:
        self._check(self._collect(), "no unFreeze balance to withdraw ")

    def _cancel(self) -> None:
        self._check(self._holding.unfreezing, "No unfreezeV2 list to cancel")
        self._collect()
        for kind, sun, _ in self._holding.unfreezing:
            self._stake(kind, sun)
        self._change(unfreezing=())

    def _delegate(self, sign: int = 1) -> None:
        kind = self._resource()
        sun = self._does.balance
        to = self._does.receiver_address[1:]
        loan = (self._owner, to, kind)
        self._check(to != self._owner, "receiverAddress must not be the same as ownerAddress")
        if sign > 0:
            free = self.world.lendable(self._owner, kind, self._now) if self._is_new else self._holding.staked[kind]
            stake = ("FreezeBandwidthV2", "FreezeEnergyV2")[kind]
            self._check(sun >= TRX, "delegateBalance must be greater than or equal to 1 TRX")
            self._check(sun <= free, f"delegateBalance must be less than or equal to available {stake} balance")
            self._check(to in self.world.accounts, f"Account[{long(to).hex()}] not exists")
            self._check(to not in self.world.contracts, "Do not allow delegate resources to contract addresses")
        else:
            lent = self.world.loans.get(loan, 0)
            stake = ("delegatedFrozenBalance(BANDWIDTH)", "delegateFrozenBalance(Energy)")[kind]
            self._check(lent, "delegated Resource does not exist")
            self._check(sun > 0, "unDelegateBalance must be more than 0 TRX")
            self._check(sun <= lent, f"insufficient {stake}, request={sun}, unlock_balance={lent}")
            if self._at.rules > 1:
                self._take_usage(to, kind, sun)
        self.world.loans[loan] = self.world.loans.get(loan, 0) + sign * sun
        self._change(staked=_with(self._holding.staked, kind, self._holding.staked[kind] - sign * sun))

    def _take_usage(self, borrower: bytes, kind: int, sun: int) -> None:
        """Move the share of a borrower's usage that belongs to a returned loan to the lender."""
        holding = self.world.accounts[borrower]
        theirs = holding.used[kind].plus(0, self._now)
        moved = min(theirs.amount * sun // self.world.stake(borrower, kind), self.world.yield_of(sun, kind))
        rest = theirs._replace(amount=theirs.amount - moved)
        self.world.accounts[borrower] = holding._replace(used=_with(holding.used, kind, rest))
        if moved:
            ours = self._holding.used[kind].plus(0, self._now).joined(theirs._replace(amount=moved))
            self._change(used=_with(self._holding.used, kind, ours))

    def _undelegate(self) -> None:
        self._delegate(-1)

    # ------------------------------------------------------------------ contracts

    def _run(self, to: bytes, data: bytes, value: int, code: bytes | None = None) -> bool:
        """Run code within the sender's funds and fee limit; return whether it succeeded."""
        price = self.world.parameters["getEnergyFee"]
        fee_limit = self._raw.fee_limit
        most = self.world.parameters["getMaxFeeLimit"]
        self._check(0 <= fee_limit <= most, f"feeLimit must be >= 0 and <= {most}")
        self._check(0 <= value <= self._evm.get_balance(self._owner), "balance is not sufficient")
        staked = self._left(ENERGY)
        limit = min(staked + (self._evm.get_balance(self._owner) - value) // price, fee_limit // price)
        self._evm.factors = self.world.factors
        steps = self.world.step_limit(self.world.steps_per_ms)
        ran = tvm.run(self._evm, self._owner, to, data, value, limit, code, steps=steps)
        from_stake = min(ran.energy, staked)
        self._use(ENERGY, from_stake)
        self._pay((ran.energy - from_stake) * price)
        receipt: ResourceReceipt = {
            "energy_usage": from_stake,
            "energy_fee": (ran.energy - from_stake) * price,
            "energy_usage_total": ran.energy,
            "energy_penalty_total": ran.penalty,
            "result": ran.result,
        }
        self._receipt.update(without_zeros(receipt))
        self.info |= {"contract_address": long(to).hex(), "contractResult": [ran.output.hex()]}
        if ran.result != "SUCCESS":
            self.info |= {"result": "FAILED", "resMessage": ran.message.encode().hex()}
        elif ran.logs:
            self.info["log"] = log_json(ran)
        return ran.result == "SUCCESS"

    def _call(self) -> None:
        to = self._does.contract_address[1:]
        self._check(to in self.world.contracts, "No contract or not a smart contract")
        self._run(to, self._does.data, self._does.call_value)

    def _deploy(self) -> None:
        made = self._does.new_contract
        self._check(made.origin_address == self._does.owner_address, "the contract's origin is not the sender")
        address = keccak256(self._id + self._does.owner_address)[12:]
        if self._run(address, b"", made.call_value, made.bytecode):
            made.contract_address = long(address)
            made.trx_hash = self._id
            made.version = 1
            self.world.contracts[address] = made
            self.world.accounts[address] = SandboxAccount(0, is_contract=True)


def log_json(ran: tvm.CodeRun) -> list[EventJson]:
    """Format events as java-tron does. Addresses have 20 bytes here."""
    return [
        without_zeros(EventJson(address=address.hex(), topics=[f"{topic:064x}" for topic in topics], data=data.hex()))
        for address, topics, data in ran.logs
    ]


_OPERATIONS: Final[Mapping[str, Callable[[_Execution], None]]] = {
    "TransferContract": _Execution._transfer,
    "CreateSmartContract": _Execution._deploy,
    "TriggerSmartContract": _Execution._call,
    "AccountPermissionUpdateContract": _Execution._permit,
    "FreezeBalanceV2Contract": _Execution._freeze,
    "UnfreezeBalanceV2Contract": _Execution._unfreeze,
    "WithdrawExpireUnfreezeContract": _Execution._withdraw,
    "DelegateResourceContract": _Execution._delegate,
    "UnDelegateResourceContract": _Execution._undelegate,
    "CancelAllUnfreezeV2Contract": _Execution._cancel,
}
