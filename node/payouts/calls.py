"""Declarations of the daemon calls for payrolls, payout batches and TRON accounts.

USDT amounts are in millionths (µUSDT), and TRX amounts in sun (millionths of a TRX).
"""

from typing import Annotated, Final, NotRequired, TypedDict

from node.control.declaration import SOCKET_ONLY, DaemonCall, Hex, HttpRoute, NoFields, Time
from node.payouts.multisig.view_calls import KeyRemoval


class PayrollArguments(TypedDict):
    """The arguments of `payroll`."""

    month: NotRequired[Annotated[int | None, "The payout period (default: the last one that has ended)."]]


class PayrollTotals(TypedDict):
    """The totals of a payout period's payroll, without the amounts of individual accounts."""

    network: Hex
    month: Annotated[int, "The payout period."]
    begins: Time
    ends: Time
    block: int
    payload: Hex
    income: Annotated[int, "In µUSDT, like all amounts here."]
    tax: int
    management: int
    vault: Annotated[int, "The part of the income that goes to the reserve."]
    distributable: int
    stimulus: int
    shared: Annotated[int, "The amount shared among token holders."]
    vault_after: int
    goal: int
    dust: int
    holders: Annotated[int, "Accounts that hold LUCID."]
    paid: Annotated[int, "Accounts that are due a payment."]
    due: Annotated[int, "The sum of those payments."]
    rolled: Annotated[int, "Accounts whose amount is carried over to the next period."]
    rolled_due: Annotated[int, "The sum that is carried over."]
    reference_fee: Annotated[int | None, "The fee per payment that payroll version 2 assumes; null in version 1."]
    root: Hex
    hash: Hex


class PayrollResult(PayrollTotals):
    """The result of `payroll`."""

    name: str
    last: Annotated[int, "The last payout period that has ended."]
    file: Annotated[str, "The path of the full payroll."]
    proven: Annotated[bool, "False if parts of it had to be taken from another node's payroll."]


PAYROLL: Final = DaemonCall(
    "payroll",
    PayrollArguments,
    PayrollResult,
    "Close a payout period and summarise its payroll.",
    http=HttpRoute("GET", "read:proofs", log_as=None),
)


class PayrollCheck(TypedDict):
    """The result of `check_payroll`."""

    month: Annotated[int, "The payout period."]
    difference: Annotated[str | None, "The first difference; null if there is none."]
    not_proven: Annotated[list[str], "The parts that this node could not verify and took from the file."]


CHECK_PAYROLL: Final = DaemonCall(
    "check_payroll", NoFields, PayrollCheck, "Recompute another node's payroll and compare.", file="the payroll"
)


class PayoutReceipt(TypedDict):
    """The payment that settled an amount due to an account. All fields are null until the payment appears on TRON."""

    paid: Annotated[int | None, "In µUSDT; null until TRON shows the payment."]
    fee: int | None
    txid: Hex | None
    time: Time | None


class PayoutDue(TypedDict):
    """The amount due to one account for one payout period."""

    month: Annotated[int, "The payout period."]
    ends: Time
    account: Hex
    due: Annotated[int, "In µUSDT."]
    rolls_on: Annotated[bool, "Whether the amount is below the minimum and is carried over."]
    minimum: Annotated[int, "The smallest amount that this payroll pays to the account, in µUSDT."]
    id: Annotated[Hex, "The payment ID."]


class PayoutRow(PayoutDue, PayoutReceipt):
    """An amount that is due, and its payment."""


class PayoutList(TypedDict):
    """The result of `payouts`."""

    payouts: list[PayoutRow]
    until: Annotated[Time, "The time up to which TRON was searched."]


PAYOUTS: Final = DaemonCall(
    "payouts",
    NoFields,
    PayoutList,
    "List the payouts due to this node's accounts, and the payments received.",
    http=HttpRoute("GET", "read:proofs", log_as=None),
)


class FeeEstimate(TypedDict):
    """The cost of a TRON transaction."""

    energy: int
    bytes: int
    sun: Annotated[int, "The TRX that is burned, after staked and free resources."]
    full: Annotated[int, "The same without those resources."]


class RecentOrder(TypedDict):
    """A TRON transaction that the owner recently requested, such as a withdrawal, and its outcome."""

    txid: Hex
    at: Time
    does: str
    state: Annotated[str, "`waiting`, `solid`, `failed` or `expired`."]
    reason: str


class FormerTronAccount(TypedDict):
    """The balances left in a TRON account that this node used before its key was rotated."""

    address: str
    usdt: int
    sun: int
    staked: int


class TronAccountSummary(TypedDict):
    """The result of `tron_account`."""

    address: Annotated[str, "In base58."]
    account: Hex
    usdt: Annotated[int, "In µUSDT."]
    exists: Annotated[bool, "Whether the account is activated on TRON."]
    sun: Annotated[int, "The TRX balance, in sun."]
    energy: int
    bandwidth: int
    free_bandwidth: int
    staked: Annotated[list[int], "Sun staked for bandwidth and for energy."]
    lent: Annotated[list[int], "Sun of those stakes that is lent."]
    unfreezing: Annotated[list[list[int]], "Pairs of an amount in sun and the time at which it can be claimed."]
    total_energy: Annotated[int, "The daily energy that all stakes share."]
    total_staked: Annotated[int, "TRX staked for energy by all accounts."]
    owner_permission: Annotated[None, "Always null."]
    actives: Annotated[int, "The number of active permissions."]
    energy_a_trx: Annotated[float, "The daily energy per staked TRX."]
    payment: Annotated[
        dict[str, FeeEstimate | None],
        "The cost of sending USDT to a `holder` of USDT and to a `stranger` who never had any.",
    ]
    unfreeze_days: int
    waiting: Annotated[list[Hex], "Pending transactions."]
    orders: Annotated[list[RecentOrder], "The newest withdrawals and other orders, newest first."]
    orders_total: NotRequired[Annotated[int, "The number of orders, including those that are not listed."]]
    former: list[FormerTronAccount]
    alone: Annotated[bool, "Whether only one TRON node is configured, so that its responses are not cross-checked."]


TRON_ACCOUNT: Final = DaemonCall(
    "tron_account",
    NoFields,
    TronAccountSummary,
    "Report the balances of this node's TRON account.",
    http=HttpRoute("GET", "read:proofs", log_as=None),
)

TronOrderArguments = TypedDict(
    "TronOrderArguments",
    {
        "do": Annotated[str, "`withdraw`, `send_trx`, `stake`, `unstake`, `claim`, `lend` or `take_back`."],
        "amount": NotRequired[
            Annotated[
                int | None, "In µUSDT or sun. For `withdraw`, `send_trx` and `unstake`, the default is everything."
            ]
        ],
        "to": NotRequired[Annotated[str | None, "The other account's TRON address."]],
        "from": NotRequired[Annotated[str | None, "A former account of this node to send from.", SOCKET_ONLY]],
        "name": NotRequired[Annotated[str, "An idempotency key, required without `look`."]],
        "most": NotRequired[Annotated[int | None, "The maximum fee in sun, required without `look`."]],
        "look": NotRequired[Annotated[bool | None, "Only report the cost."]],
    },
)
"""The arguments of `tron_order`."""

TronOrderResult = TypedDict(
    "TronOrderResult",
    {
        "sun": Annotated[int, "The fee: estimated with `look`, otherwise as paid."],
        "energy": int,
        "fee_unknown": NotRequired[Annotated[bool, "True if the TRON nodes report no fee. `sun` is then 0."]],
        "txid": NotRequired[Annotated[Hex, "Absent with `look`, like `block`."]],
        "block": NotRequired[int],
        "do": NotRequired[Annotated[str, "Absent for a repeated order, like the fields below."]],
        "amount": NotRequired[int],
        "from": NotRequired[str],
        "to": NotRequired[str],
        "bytes": NotRequired[int],
        "full": NotRequired[Annotated[int, "The fee without staked and free resources."]],
        "alone": NotRequired[Annotated[bool, "Whether only one TRON node is configured."]],
        "energy_a_trx": NotRequired[Annotated[float, "Only with `look`, like the fields below."]],
        "energy_price": NotRequired[int],
        "worst_sun": NotRequired[Annotated[int, "The fee if a contract call exceeds TRON's CPU limit."]],
        "waiting": NotRequired[Annotated[list[Hex], "Pending transactions."]],
        "unfreeze_days": NotRequired[int],
        "contract": NotRequired[Annotated[bool, "Whether the recipient is a contract."]],
    },
)
"""The result of `tron_order`. A repeated order returns only `txid`, `block`, `sun` and `energy`."""

TRON_ORDER: Final = DaemonCall(
    "tron_order",
    TronOrderArguments,
    TronOrderResult,
    "Withdraw USDT, or send or stake TRX, and wait until the transaction is final.",
    http=HttpRoute("POST", "pay", log_as="tron order"),
)


class CheckTransactionArguments(TypedDict):
    """The arguments of `check_transaction`."""

    raw: Annotated[Hex, "The transaction's raw data."]


class CheckTransactionResult(TypedDict):
    """The result of `check_transaction`."""

    problem: Annotated[str | None, "Why the transaction would lose money or lock an account."]


CHECK_TRANSACTION: Final = DaemonCall(
    "check_transaction",
    CheckTransactionArguments,
    CheckTransactionResult,
    "Check on TRON the recipient of a transaction, or the keys that it gives an account.",
)


class FoundPayoutsArguments(TypedDict):
    """The arguments of `found_payouts`."""

    usdt: Annotated[str, "The TRON address of the token contract."]
    signers: Annotated[list[str], "The TRON addresses of the three signers."]
    compliance: Annotated[str, "The TRON address of the compliance key."]
    caps: Annotated[list[int], "The maximum per payment and per day, in µUSDT."]
    first_month: Annotated[int, "The first payout period."]


class FoundPayoutsResult(TypedDict):
    """The result of `found_payouts`."""

    payouts: Annotated[Hex, "The packed payout record for the network file."]


FOUND_PAYOUTS: Final = DaemonCall(
    "found_payouts",
    FoundPayoutsArguments,
    FoundPayoutsResult,
    "Create the treasury and the payout routers on TRON.",
    details="Only available on a network that has no payouts yet.",
)


class SetupReview(TypedDict):
    """The result of `review_setup`."""

    usdt: Annotated[str, "The TRON address of the token contract."]
    real: Annotated[bool, "Whether the token is Tether's USDT on TRON's mainnet."]
    treasury: Annotated[str, "The TRON address that the treasury will have."]
    signers: Annotated[list[str], "The TRON addresses of the three signers."]
    compliance: Annotated[str, "The TRON address of the compliance key."]
    author: Annotated[str, "The TRON address of the account that pays for the set-up and can pause payouts."]
    sun: Annotated[int, "That account's balance."]
    most: Annotated[int, "The most that the set-up can cost, in sun."]


REVIEW_SETUP: Final = DaemonCall(
    "review_setup",
    FoundPayoutsArguments,
    SetupReview,
    "Check the arguments of `found_payouts` on TRON, and return how they are understood and the cost.",
    details="Nothing is sent.",
)


class PausePayoutsArguments(TypedDict):
    """The arguments of `pause_payouts`."""

    pause: NotRequired[Annotated[bool | None, "False to resume (default: true)."]]


class PausePayoutsResult(TypedDict):
    """The result of `pause_payouts`."""

    paused: bool
    changed: Annotated[list[Hex], "The routers whose state changed."]


PAUSE_PAYOUTS: Final = DaemonCall(
    "pause_payouts",
    PausePayoutsArguments,
    PausePayoutsResult,
    "Pause or resume the payout routers.",
    http=HttpRoute("POST", "pay", log_as="pause payouts"),
)


class PrepareBatchArguments(TypedDict):
    """The arguments of `prepare_batch`."""

    month: Annotated[int, "The payout period."]
    trx_price: Annotated[int, "The price of one TRX, in µUSDT."]
    elsewhere: Annotated[list[Hex], "Signed payout address overrides."]
    skip: NotRequired[Annotated[list[str] | None, "The TRON addresses of accounts to leave for a later batch."]]


class PaymentHeld(TypedDict):
    """A payment that is left for later because of its recipient's payout address or fee share."""

    account: Annotated[str, "The account's TRON address."]
    reason: str


class PrepareBatchResult(TypedDict):
    """The result of `prepare_batch`."""

    batch: Annotated[str, "The batch file, in base64."]
    later: Annotated[int, "Payments that exceed the daily limit or the batch size, and need a later batch."]
    too_large: Annotated[list[Hex], "Accounts that are due more than the limit per payment."]
    held: list[PaymentHeld]
    frozen: Annotated[list[Hex], "Accounts that are left out because USDT has frozen their payout address."]
    sun: Annotated[int, "The most that the batch burns at the current prices, in millionths of a TRX."]
    worst_sun: Annotated[int, "What it burns if all of its calls exceed TRON's CPU limit."]


PREPARE_BATCH: Final = DaemonCall(
    "prepare_batch",
    PrepareBatchArguments,
    PrepareBatchResult,
    "Build a batch of a payout period's outstanding payments.",
)


class ReviewBatchResult(TypedDict):
    """The result of `review_batch`."""

    month: Annotated[int, "The payout period."]
    orders: Annotated[int, "The number of transactions."]
    waiting: Annotated[list[Hex], "Accounts that are waiting for attestation."]
    signers: Annotated[list[Hex], "The accounts whose signatures count."]
    sent: Annotated[dict[str, int], "The number of transactions that this node has sent, by state."]


REVIEW_BATCH: Final = DaemonCall(
    "review_batch", NoFields, ReviewBatchResult, "Check a batch against this node's own payroll.", file="the batch"
)


class PayoutDuties(TypedDict):
    """The result of `payout_duties`."""

    account: Hex
    signs: Annotated[bool, "Whether the account is a signer."]
    attests: Annotated[bool, "Whether this node holds the compliance key."]
    compliance: Annotated[Hex, "The compliance key that the routers require."]
    pauses: Annotated[bool | None, "Whether this node holds the pauser's key; null if TRON has not answered."]
    signers: list[Hex]


PAYOUT_DUTIES: Final = DaemonCall("payout_duties", NoFields, PayoutDuties, "Report this node's role in payouts.")


class BatchDelivery(TypedDict):
    """The outcome of sending a batch to one node."""

    node: Hex
    problem: str | None


class StoredBatch(TypedDict):
    """A payout batch that is stored on this node while it collects signatures."""

    file: str
    signers: Annotated[list[Hex], "The accounts that have signed it."]
    nodes: NotRequired[Annotated[list[BatchDelivery], "Present if the call waited for the distribution."]]


class AttestBatchArguments(TypedDict):
    """The arguments of `attest_batch`."""

    people: Annotated[str, "The recipients who passed the KYC check, in the format of the file for `payout attest`."]


ATTEST_BATCH: Final = DaemonCall(
    "attest_batch",
    AttestBatchArguments,
    StoredBatch,
    "Attest a batch's recipients with the compliance key, and distribute it.",
    file="the batch",
)


class KycHashes(TypedDict):
    """The arguments and the result of `conceal_kyc`."""

    hashes: list[Hex]


CONCEAL_KYC: Final = DaemonCall(
    "conceal_kyc", KycHashes, KycHashes, "Mix the vault's secret into the hashes of KYC references."
)

SIGN_BATCH: Final = DaemonCall(
    "sign_batch",
    NoFields,
    StoredBatch,
    "Check and sign a batch with this node's account, and distribute it.",
    file="the batch",
)


class WaitArguments(TypedDict):
    """The arguments of `pass_batch`."""

    wait: NotRequired[
        Annotated[bool | None, "False to return immediately and continue in the background (default: true)."]
    ]


PASS_BATCH: Final = DaemonCall(
    "pass_batch", WaitArguments, StoredBatch, "Store a batch and distribute it to the signers' nodes.", file="the batch"
)


class SendBatchArguments(WaitArguments):
    """The arguments of `send_batch`."""

    look: NotRequired[Annotated[bool | None, "True to check the batch on TRON and return its cost, without sending."]]


class BatchTransaction(TypedDict):
    """The outcome of one transaction of a batch."""

    txid: Hex
    account: Annotated[Hex | None, "The account that is paid; null if the transaction is not a payment."]
    to: Hex
    amount: int
    state: Annotated[str, "`waiting`, `solid`, `failed` or `expired`."]
    done: bool
    fee: int
    fee_unknown: NotRequired[Annotated[bool, "True if the TRON nodes report no fee. `fee` is then 0."]]
    reason: str
    paid_by: Annotated[
        str | None,
        "`another node` if that has sent this transaction, or `another batch`, in which case `txid` is not on TRON and "
        "`amount` may differ by the fee.",
    ]


class RouterBalance(TypedDict):
    """The USDT that a router holds."""

    router: Annotated[str, "Its TRON address."]
    amount: int


class SendBatchResult(TypedDict):
    """The result of `send_batch`."""

    month: Annotated[int, "The payout period."]
    transactions: Annotated[list[BatchTransaction], "Empty if the call did not wait."]
    left: NotRequired[Annotated[list[RouterBalance], "What stays in the routers afterwards, if TRON could be asked."]]
    sun: NotRequired[Annotated[int, "With `look`: the most that the batch burns, in millionths of a TRX."]]
    worst_sun: NotRequired[Annotated[int, "With `look`: what it burns if all of its calls exceed TRON's CPU limit."]]


SEND_BATCH: Final = DaemonCall(
    "send_batch", SendBatchArguments, SendBatchResult, "Send a batch that two signers have signed.", file="the batch"
)


_Restored = Annotated[list[str], "ADDRESS:DATE for each key that is to come back although it was removed on that date."]


class TreasurySignersArguments(TypedDict):
    """The arguments of `treasury_signers`."""

    replace: NotRequired[Annotated[list[str], "The TRON addresses of a stolen key and its successor, without a vote."]]
    restore: NotRequired[_Restored]
    look: NotRequired[Annotated[bool, "Build no transaction."]]


class TreasurySigners(TypedDict):
    """The result of `treasury_signers`."""

    present: Annotated[list[Hex], "The accounts that control the treasury."]
    voted: Annotated[list[Hex], "The elected signers."]
    raw: Annotated[Hex | None, "The transaction that two present signers must sign; null if TRON should not change."]
    removed: NotRequired[Annotated[list[KeyRemoval], "The keys that were taken off the treasury outside a vote."]]


TREASURY_SIGNERS: Final = DaemonCall(
    "treasury_signers",
    TreasurySignersArguments,
    TreasurySigners,
    "Compare the treasury's signers with the elected ones.",
)


class SigningArguments(TypedDict):
    """The arguments of `review_signing`."""

    raw: Annotated[Hex, "The transaction's raw data."]
    emergency: NotRequired[Annotated[bool, "True to set the members' vote on the treasury's signers aside."]]
    restore: NotRequired[_Restored]


class SigningTerms(TypedDict):
    """The result of `review_signing`."""

    keys: Annotated[dict[str, int] | None, "The weight of each account that TRON accepts, by its hex; null if unknown."]
    threshold: Annotated[int, "The weight that the signatures must reach."]
    elected: Annotated[list[Hex] | None, "Only these accounts may sign; null if no vote applies."]
    problem: Annotated[str | None, "Why it must not be signed."]
    unchecked: Annotated[str | None, "What it could not be compared with, and why."]
    caution: NotRequired[Annotated[str, "A drawback that does not forbid signing."]]


REVIEW_SIGNING: Final = DaemonCall(
    "review_signing",
    SigningArguments,
    SigningTerms,
    "Compare a transaction with the vote and with the signers on TRON.",
)


class OwnSignature(TypedDict):
    """The result of `sign_signer_change`."""

    signature: Hex


SIGN_SIGNER_CHANGE: Final = DaemonCall(
    "sign_signer_change",
    SigningArguments,
    OwnSignature,
    "Review a change of the treasury's signers, and sign it with this node's account.",
)


class SendSignedArguments(SigningArguments):
    """The arguments of `send_signed`."""

    signatures: NotRequired[list[Hex] | None]


class SendSignedResult(TypedDict):
    """The result of `send_signed`."""

    txid: Hex
    block: int
    fee: Annotated[int, "In sun."]
    fee_unknown: NotRequired[Annotated[bool, "True if the TRON nodes report no fee. `fee` is then 0."]]
    elsewhere: NotRequired[Annotated[bool, "True if another node has sent it."]]
    unneeded: NotRequired[Annotated[str, "Why it was not sent, although its purpose is met. `block` is then 0."]]


SEND_SIGNED: Final = DaemonCall(
    "send_signed", SendSignedArguments, SendSignedResult, "Send a signed TRON transaction, and wait until it is final."
)


class TronNodeProblem(TypedDict):
    """A requirement that a TRON node does not meet."""

    requirement: Annotated[str, "`reach`, `network`, `sync`, `calls`, `receipts`, `history` or `events`."]
    message: Annotated[str, "The problem and its fix."]


class TronCheckResult(TypedDict):
    """The result of `tron_check`."""

    nodes: Annotated[list[str], "The hosts of the TRON nodes that the daemon uses."]
    problems: list[TronNodeProblem]


TRON_CHECK: Final = DaemonCall(
    "tron_check", NoFields, TronCheckResult, "Check each TRON node against what payouts need from it."
)


def accepted_fee(quote: TronOrderResult) -> int:
    """Return the highest fee, in sun, that a user accepts by confirming a quote. Prices can rise in the meantime."""
    return quote["sun"] + quote["sun"] // 10
