"""Checks a device's link and second factor. Failures are slowed, logged and alerted.

Only someone who has a device's link can cause a delay, and only for that device. The delays use the monotonic clock.
"""

import hmac
from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from typing import Final

import trio

from consensus.backoff import doubled
from consensus.ids import Millis, NodeId
from node.access.devices import REFUSALS, AccessDevice, AccessRecord, Factor, device_state, editing
from node.access.reports import AccessReports
from node.access.visiting.endings import unrecordable_refusal
from node.access.visiting.reserve import RescueReserve
from node.exits import CheckFailedError, UnavailableError
from node.home.data_directory import Home
from node.sharing.links.sign_in_messages import SignIn
from node.sharing.policies.policy import guest_refusal
from node.text.console import span
from node.text.value_parsers import line
from node.wallet.sign_in_factors import is_passphrase, matching_steps

WRONG: Final = "the link, the password or the code is wrong; if you use an authenticator app, wait for its next code"
WRONG_KEY: Final = "the link is wrong, is meant for a browser, or is for another node: ask the machine's owner"
FREE_ATTEMPTS: Final = 3
DELAY_FIRST_S: Final = 5
DELAY_MAX_S: Final = 3600
"""With three valid TOTP codes at a time, guessing for a year at this pace succeeds with a probability of 2.6 %."""


def delay_s(failures: int) -> int:
    """Return how long a device must wait after this many failures in a row."""
    return 0 if failures < FREE_ATTEMPTS else doubled(DELAY_FIRST_S, DELAY_MAX_S, failures - FREE_ATTEMPTS)


class SignInGuard:
    """Authenticates the devices of one data directory."""

    def __init__(
        self, home: Home, reports: AccessReports, now: Callable[[], Millis], reserve: RescueReserve | None = None
    ) -> None:
        self._reserve = reserve or RescueReserve(home)
        self._home = home
        self._reports = reports
        self._now = now
        self._failures = Counter[str]()
        self._blocked_until = dict[str, float]()
        self._one_check = trio.CapacityLimiter(1)  # Argon2id takes 64 MiB for each

    async def admit(self, record: AccessRecord, attempt: SignIn, address: str) -> AccessDevice:
        """Return the device that has signed in, and store its use. Raises CheckFailedError with the guest's message."""
        wrong = CheckFailedError(WRONG_KEY if attempt.signature else WRONG)
        device = next((known for known in record.devices if hmac.compare_digest(known.secret, attempt.secret)), None)
        if device is None:
            raise wrong
        if (left := self._blocked_until.get(device.id, 0) - trio.current_time()) > 0:
            raise CheckFailedError(f"there were too many failed attempts: try again in {span(1000 * left)}")
        # The attempt counts as failed until it has succeeded, so concurrent or abandoned ones are slowed too.
        self._failures[device.id] += 1
        failures = self._failures[device.id]
        self._blocked_until[device.id] = trio.current_time() + delay_s(failures)
        used = None
        with trio.CancelScope(shield=True):  # a client that disconnects must not escape the log
            used = await self._check(device, attempt, address, failures)
        if used is None:
            raise wrong
        return used

    async def _check(self, device: AccessDevice, attempt: SignIn, address: str, failures: int) -> AccessDevice | None:
        step = await trio.to_thread.run_sync(self._verify, device, attempt, address, limiter=self._one_check)
        try:
            used = None if step is None else await trio.to_thread.run_sync(self._use, device, step)
        except CheckFailedError as error:
            self._forgive(device)
            withheld = f" (cause: {error.__cause__})" if error.__cause__ and not device.is_owner else ""
            await self._reports.refused(device, f"{error}{withheld}")
            raise
        if used is None:
            await self._reports.failed_attempt(device, failures, is_alerted=_is_alerted(failures))
        else:
            self._forgive(device)
        return used

    def _forgive(self, device: AccessDevice) -> None:
        self._failures.pop(device.id, None)
        self._blocked_until.pop(device.id, None)

    def _verify(self, device: AccessDevice, attempt: SignIn, address: str) -> int | None:
        """Return None for a wrong second factor, the step of a right TOTP code, and otherwise 0. Blocks."""
        match device.factor:
            case Factor.PASSWORD:
                return 0 if is_passphrase(device.credential, line(attempt.password).encode()) else None
            case Factor.TOTP:
                return max(matching_steps(device.credential, line(attempt.password), self._now() / 1000), default=None)
            case Factor.NODE_KEY:
                return 0 if attempt.is_signed_by(bytes.fromhex(device.credential), address) else None

    def _use(self, device: AccessDevice, step: int) -> AccessDevice | None:
        """Store a use. Return None if the device or its second factor is gone, or its code has been used. Blocks."""
        now = self._now()
        try:
            with editing(self._home) as editor:
                current = editor.record.get(device.id)
                if current is None or current.credential != device.credential or 0 < step <= current.last_step:
                    return None
                if refusal := REFUSALS.get(device_state(self._home, current, now)) or _policy_refusal(current, now):
                    raise CheckFailedError(refusal)
                with self._reserve.space_for(current):
                    editor.put(used := replace(current, last_used=now, last_step=step))
        except UnavailableError as error:
            raise CheckFailedError(unrecordable_refusal(device, error)) from error
        return used


def _policy_refusal(device: AccessDevice, now: Millis) -> str:
    """Ask the policy before its session does, so that a refused device starts no recording and ends no other."""
    node = NodeId(bytes.fromhex(device.credential) if device.factor is Factor.NODE_KEY else bytes(32))
    return guest_refusal(device.policy, node, now, now) if device.policy else ""


def _is_alerted(failures: int) -> bool:
    """Typing errors raise no alert. Continued guessing raises one a day."""
    return failures in {FREE_ATTEMPTS, 10} or failures % 24 == 0
