"""The signing procedure behind batches, orders and wallet files. It runs outside the daemon, which has no hardware key.

review_signing: compare with the vote and with TRON ──→ the signer confirms ──→ approve ──→ the caller stores it
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace

from consensus.ids import Address
from node.accounts.account_names import account_names, format_account
from node.alerts.passed_files import PassedFile, note_passed
from node.control.client import ask
from node.exits import CheckFailedError, CommandError
from node.home.data_directory import Home
from node.network_spec.membership import current_payouts, joined_network
from node.payouts.batches.batch import Approval
from node.payouts.calls import REVIEW_SIGNING, SigningArguments, SigningTerms
from node.payouts.multisig.signing_rule import SigningRule, changed_keys, format_choice
from node.text.console import shell_word
from node.tron.addresses import format_address
from node.tron.transactions import TronPermission, UpdatePermissions, read, txid
from node.wallet.signers import SignerChoice, sign_all, signer
from pipeline.clock import wall_ms


@dataclass(frozen=True, slots=True)
class SigningReview:
    """Transactions that are signed together, their signatures so far, and whose signatures count."""

    raws: Sequence[bytes]
    approvals: Sequence[Approval]
    rule: SigningRule
    names: Mapping[Address, str]
    problem: str | None = None
    """Why they must not be signed."""
    unchecked: str | None = None
    """What they could not be compared with, and why."""
    caution: str | None = None
    """A drawback that does not forbid signing."""
    is_emergency: bool = False
    is_restoring: bool = False

    @property
    def key_changes(self) -> str:
        """A sentence on the keys that a change of signers removes and adds; empty for any other transaction."""
        changes = changed_keys(read(self.raws[0]).operation, self.rule.permission)
        parts = [
            f"{verb} {' and '.join(format_account(key, self.names) for key in keys)}"
            for verb, keys in zip(("removes", "adds"), changes, strict=True)
            if keys
        ]
        return f"It {', and '.join(parts)}." if parts else ""


def review_signing(
    home: Home,
    raws: Sequence[bytes],
    approvals: Sequence[Approval],
    elected: Collection[Address] | None = None,
    *,
    is_emergency: bool = False,
    restored: Sequence[str] = (),
) -> SigningReview:
    """Compare transactions of one account and permission with the vote and with TRON, as far as both can be reached.

    `elected` are the signers if the caller has them from the daemon already. `is_emergency` sets the vote aside, and
    `restored` confirms the return of removed keys.
    """
    names = account_names(home)
    asked = SigningArguments(raw=raws[0].hex(), emergency=is_emergency)
    try:
        terms = ask(home.path, REVIEW_SIGNING, asked | {"restore": [*restored]} if restored else asked)
    except CommandError as error:
        vote = "the members' vote or with " if elected is None else ""
        unchecked = f"it was not compared with {vote}the signers on TRON ({error})"
        rule = SigningRule(None, elected)
        return SigningReview(raws, approvals, rule, names, unchecked=unchecked, is_emergency=is_emergency)
    findings = terms["problem"], terms["unchecked"], terms.get("caution")
    rule = _rule_of(terms)
    if is_emergency:
        rule = replace(rule, distrusted=changed_keys(read(raws[0]).operation, rule.permission)[0])
    return SigningReview(raws, approvals, rule, names, *findings, is_emergency, bool(restored))


def _rule_of(terms: SigningTerms) -> SigningRule:
    keys, elected = terms["keys"], terms["elected"]
    weights = tuple((Address(bytes.fromhex(key)), weight) for key, weight in (keys or {}).items())
    permission = None if keys is None else TronPermission("", terms["threshold"], weights)
    return SigningRule(permission, None if elected is None else parse_accounts(elected))


def parse_accounts(accounts: Sequence[str]) -> list[Address]:
    """Decode accounts that the daemon has sent in hex."""
    return [Address(bytes.fromhex(account)) for account in accounts]


def approve(
    home: Home,
    review: SigningReview,
    choice: SignerChoice,
    progress: Callable[[int], None],
    *,
    may_repeat: bool = False,
) -> Approval:
    """Sign the reviewed transactions. Raises CheckFailedError if the signature would not count, and CommandError."""
    if review.problem is not None:
        raise CheckFailedError(review.problem)
    with signer(home, choice.spec, choice.passphrase_file, review.rule.signers) as key:
        if (refusal := review.rule.refusal(key.address, review.names)) is not None:
            others = format_choice(review.rule.missing(review.approvals), review.names)
            raise CheckFailedError(f"{refusal}; it can be signed by {others}" if others else refusal)
        if not may_repeat and any(approval.signer == key.address for approval in review.approvals):
            who = format_account(key.address, review.names)
            raise CheckFailedError(f"{who} has already signed this: pass it to the next signer")
        return Approval(key.address, sign_all(key, review.raws, progress))


def next_step(review: SigningReview, approvals: Sequence[Approval], sign_command: str, send_command: str) -> str:
    """Say who has to sign next, or that the transactions can be sent."""
    if review.rule.is_met(approvals):
        return f"It has enough signatures: send it with `{send_command}`"
    if review.rule.permission is None and review.rule.elected is None:
        return f"Once it has enough signatures, send it with `{send_command}`"
    if missing := format_choice(review.rule.missing(approvals), review.names):
        return f"It needs more signatures, from {missing}, with `{sign_command}`"
    return "No other signature would count: see `lucid-node wallet signers`"


def note_file(home: Home, name: str, group: str, review: SigningReview, approvals: Sequence[Approval]) -> str:
    """Remember a treasury's file until TRON has carried it out, and return the next step.

    `group` is the command whose `sign` and `send` take the file.
    """
    arguments = shell_word(name) + " --emergency" * review.is_emergency
    sign_command, send_command = (f"lucid-node {group} {verb} {arguments}" for verb in ("sign", "send"))
    step = next_step(review, approvals, sign_command, send_command)
    if review.is_restoring:  # a reminder would urge others to put a removed key back
        return f"{step} and their own --restore"
    last, payouts = read(review.raws[-1]), current_payouts(joined_network(home))
    if payouts is not None and last.operation.owner == payouts.treasury:
        passed = PassedFile(
            file=name,
            group=group,
            signers=[format_address(approval.signer) for approval in approvals],
            missing=[*map(format_address, review.rule.missing(approvals))],
            noted=wall_ms(),
            expires=last.expires_ms,
            changes_signers=isinstance(last.operation, UpdatePermissions),
            is_emergency=review.is_emergency,
        )
        note_passed(home, txid(review.raws[-1]).hex(), passed)
    return step
