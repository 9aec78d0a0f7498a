"""What waits in the treasury: payout periods, their batches, the signers, the routers and files that are passed around.

All of it is read from the data directory, so it is also shown while the node is stopped.
"""

import os
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass

from consensus.ids import Address, Millis
from node.accounts.account_names import account_names, format_account
from node.alerts.passed_files import NETWORK_NOTES, REVISION, UPGRADE, PassedFile, read_passed
from node.health.key_stakes import view_stakes
from node.health.waiting.calls import WaitingCode, WaitingItem, waiting_item
from node.home.data_directory import Home
from node.payouts.batches.batch import NEEDED, BatchFile, merge_batches
from node.payouts.batches.inbox import BatchStep, open_batches
from node.payouts.batches.send_problems import read_problems
from node.payouts.multisig.removed_keys import removed_among
from node.payouts.multisig.signer_advice import vote_lag
from node.payouts.multisig.signing_rule import format_choice
from node.payouts.multisig.treasury_view import read_view
from node.payouts.multisig.view_calls import TreasuryView
from node.payouts.payrolls.due_file import DuePeriod, read_due
from node.text.amounts import format_amount
from node.text.console import format_count, format_time, shell_word
from node.tron.addresses import parse


@dataclass(frozen=True, slots=True)
class _Roles:
    """Who has which role, and which of them may be this node's owner."""

    own: Collection[Address]
    elected: Collection[Address]
    on_tron: Collection[Address]
    compliance: Address | None
    has_other_keys: bool
    """Whether the owner may have any role, because the node's accounts are unknown or it works with hardware keys."""
    names: Mapping[Address, str]

    @property
    def signers(self) -> list[Address]:
        """The accounts whose signatures count."""
        return [signer for signer in self.elected if signer in self.on_tron]

    def may_be(self, accounts: Collection[Address | None]) -> bool:
        """Return whether the owner may have the key of one of these accounts."""
        return self.has_other_keys or any(account in self.own for account in accounts)


def treasury_items(home: Home, now: Millis) -> Iterator[WaitingItem]:
    """Yield the entries. Raises CommandError."""
    view, config = read_view(home), home.config()
    roles = _roles_of(view, account_names(home), has_partners=bool(config.payouts_partners))
    batches = [waiting.file for waiting in open_batches(home.inbox, now)]
    if roles.elected:
        batches = [merge_batches([file], roles.signers.__contains__) for file in batches]
    problems = read_problems(home.payrolls)
    if config.tron_nodes or roles.has_other_keys:  # no other node can prepare a batch
        yield from _due_items(read_due(home.payrolls, now), {file.batch.month: file for file in batches}, roles)
    for file in batches:
        is_sending = (home.payrolls / f"{file.batch.month}-{file.batch.made}.batch").exists()
        if not is_sending:
            yield from _batch_items(file, roles)
    for period, problem in problems.items():
        yield waiting_item(WaitingCode.STOPPED, period, f"period {period} is not being paid: {problem}")
    files = {name: passed for name, passed in _open_files(home, now).items() if not _is_outdated(passed, view)}
    if replaced := [*_replaced_items(view, roles)]:
        yield from replaced
    elif not any(passed.get("changes_signers") for passed in files.values()):
        yield from _signer_items(roles, is_behind=view is not None and view.get("is_behind", False))
    if view is not None:
        yield from _role_items(home, view, roles, now)
    for name, passed in files.items():
        yield _passed_item(name, passed, roles)


def tron_problem(home: Home) -> str | None:
    """Say that the entries are out of date, if TRON has stopped answering."""
    view = read_view(home)
    if view is None or view["tron"] is None or view["problem"] is None:
        return None
    return f"the treasury is shown as of {format_time(view['tron']['checked'])}: {view['problem']}"


def _open_files(home: Home, now: Millis) -> dict[str, PassedFile]:
    return {
        name: passed
        for name, passed in read_passed(home).items()
        if passed["expires"] > now and not (name in NETWORK_NOTES and _is_overtaken(home, passed))
    }


def _role_items(home: Home, view: TreasuryView, roles: _Roles, now: Millis) -> Iterator[WaitingItem]:
    if not home.config().tron_nodes and any(account in roles.own for account in (*roles.elected, roles.compliance)):
        message = (
            "this node is a signer or the compliance key, but receives no batches without TRON nodes of its own: "
            "list two, from different operators, under [tron] in config.toml, then restart the node"
        )
        yield waiting_item(WaitingCode.NO_TRON_NODES, "", message)
    yield from _router_items(view, roles, now)
    for stake in view_stakes(view) if home.leaving.exists() else ():
        if stake["is_at_risk"]:
            yield waiting_item(WaitingCode.KEY_IN_USE, stake["subject"], stake["message"], stake["command"])


def _roles_of(view: TreasuryView | None, names: Mapping[Address, str], *, has_partners: bool) -> _Roles:
    if view is None:
        return _Roles((), (), (), None, has_other_keys=True, names=names)
    own, elected, tron = [*map(parse, view["accounts"])], [*map(parse, view["elected"])], view["tron"]
    on_tron = elected if tron is None else [*map(parse, tron["signers"])]
    return _Roles(own, elected, on_tron, parse(view["compliance"]), has_partners, names)


def _due_items(periods: list[DuePeriod], batches: Mapping[int, BatchFile], roles: _Roles) -> Iterator[WaitingItem]:
    # A recipient may never act, so the periods on hold before the last such one share an entry.
    earlier = [due for due in periods if due["on_hold"]][:-1]
    for due in periods:
        period, code = due["period"], WaitingCode.HELD if due["on_hold"] else WaitingCode.DUE
        amounts = f"{format_amount(due['usdt'])} USDT due in {format_count(due['payments'], 'payment')}"
        message = f"period {period} has {amounts}, as of {format_time(due['checked'])}"
        prepare = f"lucid-node payout prepare {period} --trx-price PRICE --distribute"
        if due in earlier:
            continue
        if period in batches:
            yield waiting_item(code, period, f"{message}; its batch {_describe_batch(batches[period], roles)}")
        elif due["on_hold"]:
            reason = "once the recipients pass the KYC check or accept the fee"
            yield waiting_item(code, period, f"{message}; {reason}, run `{prepare}`")
        else:
            yield waiting_item(code, period, f"{message}, and this node has no batch for it", prepare)
    if earlier:
        amount, count = format_amount(sum(due["usdt"] for due in earlier)), format_count(len(earlier), "earlier period")
        yield waiting_item(WaitingCode.HELD, "earlier", f"{amount} USDT more are on hold from {count}")


def _unsigned(file: BatchFile, roles: _Roles) -> list[Address]:
    return [signer for signer in roles.signers if all(approval.signer != signer for approval in file.approvals)]


def _describe_batch(file: BatchFile, roles: _Roles) -> str:
    if BatchStep.SEND.is_needed(file):
        return "is signed"
    if BatchStep.SIGN.is_needed(file):
        return f"waits for {format_choice(_unsigned(file, roles), roles.names) or 'the signers'}"
    officer = "the compliance key" if roles.compliance is None else format_account(roles.compliance, roles.names)
    return f"waits for the KYC attestation of {officer}"


def _batch_items(file: BatchFile, roles: _Roles) -> Iterator[WaitingItem]:
    period, expires = file.batch.month, file.batch.expires
    has_signed = any(approval.signer in roles.own for approval in file.approvals)
    is_officer = roles.compliance in roles.own
    # Once some payments can be signed, the others can wait for a later batch, so only the officer is reminded.
    if BatchStep.ATTEST.is_needed(file) and (
        is_officer or (roles.has_other_keys and not BatchStep.SIGN.is_needed(file))
    ):
        message = (
            f"period {period} is waiting for KYC attestation, in a list that "
            "`lucid-node payout attest --template FILE` writes"
        )
        yield waiting_item(WaitingCode.ATTEST, period, message, "lucid-node payout attest --approved FILE", expires)
    if BatchStep.SIGN.is_needed(file):
        unsigned = _unsigned(file, roles)
        if any(signer in roles.own for signer in unsigned) or (roles.has_other_keys and not has_signed):
            message = f"period {period} is waiting for a signature, and has {len(file.approvals)} of {NEEDED}"
            yield waiting_item(WaitingCode.SIGN, period, message, "lucid-node payout sign --send", expires)
    elif BatchStep.SEND.is_needed(file):
        message = f"period {period} is signed, and is not paid until someone sends it"
        yield waiting_item(WaitingCode.SEND, period, message, "lucid-node payout send", expires)


def _is_outdated(passed: PassedFile, view: TreasuryView | None) -> bool:
    """Return whether a change of signers was written for other signers than TRON has shown since."""
    tron = None if view is None else view["tron"]
    if tron is None or not passed.get("changes_signers") or tron["checked"] <= passed["noted"]:
        return False
    return not {*passed["signers"], *passed["missing"]} <= {*tron["signers"]}


def _replaced_items(view: TreasuryView | None, roles: _Roles) -> Iterator[WaitingItem]:
    """Yield the entries for the time after an emergency change, in which the vote is behind TRON."""
    if view is None or (tron := view["tron"]) is None:
        return
    removals = tron.get("removed", [])
    if (lag := vote_lag([*roles.on_tron], [*roles.elected], removals, roles.names)) is None:
        return
    subject = " ".join(sorted(signer.hex() for signer in roles.on_tron))
    yield waiting_item(WaitingCode.SIGNERS_REPLACED, subject, lag.message, lag.command)
    router_keys = {parse(view["compliance"]), parse(tron["pauser"])} - {*roles.on_tron}
    for key in removed_among(sorted(router_keys), removals) if tron["change_due"] is None else ():
        message = (
            f"{format_account(key, roles.names)} is also the routers' compliance key or pauser: "
            "the signers replace it there with `lucid-node treasury propose`"
        )
        yield waiting_item(WaitingCode.SIGNERS_REPLACED, key.hex(), message)


def _signer_items(roles: _Roles, *, is_behind: bool) -> Iterator[WaitingItem]:
    dismissed = [signer for signer in roles.on_tron if signer not in roles.elected]
    new = [signer for signer in roles.elected if signer not in roles.on_tron]
    parts = [f"{format_account(signer, roles.names)} is not elected but has a key to it" for signer in dismissed]
    parts += [f"{format_account(signer, roles.names)} is elected but cannot sign" for signer in new]
    if not parts:
        return
    message = f"the treasury on TRON differs from the vote: {', and '.join(parts)}"
    subject = " ".join(sorted(signer.hex() for signer in roles.elected))
    if is_behind:  # following an outdated vote would put back a signer whom the members have voted out
        message = (
            "the treasury on TRON differs from the last vote that this node knows, but its chain is behind: "
            "change no signers until it has caught up"
        )
        yield waiting_item(WaitingCode.SIGNERS_PENDING, subject, message)
    elif roles.may_be(roles.on_tron):
        message += ". Two of its current signers must sign the change; unless another has sent you its file"
        yield waiting_item(WaitingCode.CHANGE_SIGNERS, subject, message, "lucid-node wallet signers --out change.json")
    else:
        yield waiting_item(WaitingCode.SIGNERS_PENDING, subject, f"{message}. Its current signers must change that")


def _router_items(view: TreasuryView, roles: _Roles, now: Millis) -> Iterator[WaitingItem]:
    if (tron := view["tron"]) is None:
        return
    pauser, is_signer = parse(tron["pauser"]), roles.may_be(roles.signers)
    if tron["is_paused"] and (is_signer or pauser in roles.own):
        message = f"nobody is paid until {format_account(pauser, roles.names)} resumes the payouts"
        yield waiting_item(
            WaitingCode.PAUSED, "", message, "lucid-node payout pause --resume" if pauser in roles.own else None
        )
    if (due := tron["change_due"]) is None:
        return
    change = "the change of the routers' keys or caps that `lucid-node treasury routers` shows"
    if due <= now and is_signer:
        yield waiting_item(WaitingCode.APPLY, due, f"{change} can be applied or cancelled", "lucid-node treasury apply")
    elif roles.may_be([*roles.signers, roles.compliance, pauser]):
        yield waiting_item(WaitingCode.ROUTERS_PENDING, due, f"{change} can be applied from {format_time(due)}")


def _is_overtaken(home: Home, passed: PassedFile) -> bool:
    """Return whether a network file was installed after another, or a proposal for one, was noted."""
    with suppress(FileNotFoundError):
        return os.stat(home.network).st_mtime_ns // 1_000_000 > passed["noted"]
    return True


def _passed_item(name: str, passed: PassedFile, roles: _Roles) -> WaitingItem:
    file, expires = shell_word(passed["file"]), passed["expires"]
    if name == REVISION:
        message = f"{file} is written, and takes effect once this node and the other members install it"
        command = f"lucid-node network update {shell_word(passed['file'])}"
        return waiting_item(WaitingCode.INSTALL, name, message, command)
    if name == UPGRADE:
        message = f"the proposal {file} needs more voters: give it to one for `lucid-node network upgrade --sign FILE`"
        return waiting_item(WaitingCode.FILE_OPEN, name, message, deadline=expires)
    signed, missing = [*map(parse, passed["signers"])], [*map(parse, passed["missing"])]
    sign, send = (f"lucid-node {shell_word(passed['group'])} {verb}" for verb in ("sign", "send"))
    option = " --emergency" if passed.get("is_emergency") else ""
    if len(signed) >= NEEDED:
        message = f"{file} is signed, but not sent"
        return waiting_item(WaitingCode.FILE_OPEN, name, message, f"{send} {file}{option}", expires)
    message = f"{file} has {len(signed)} of {NEEDED} signatures"
    if any(signer in roles.own for signer in missing):
        return waiting_item(WaitingCode.FILE_OPEN, name, message, f"{sign} {file}{option}", expires)
    message += f": give it to {format_choice(missing, roles.names) or 'a signer'} for `{sign} FILE{option}`"
    return waiting_item(WaitingCode.FILE_OPEN, name, message, deadline=expires)
