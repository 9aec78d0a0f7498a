"""`open --at-login`: turn the start at login on or off, show its state, and start the node at one login."""

import time
from collections.abc import Callable
from functools import partial
from threading import Thread
from typing import Final

import trio

from node.alerts.desktop import DesktopAlerts
from node.commands.backups.reminders import describe_login_start
from node.control.client import answers
from node.exits import DONE, NO, CommandError
from node.files.failures import load_failures
from node.health.calls import STATUS
from node.home.data_directory import Home
from node.home.settings_file import SettingsFollower
from node.jobs import start_at_login
from node.jobs.at_login import ask_at_login, wait_for_logout
from node.jobs.locked_keys import LOCKED_KEYS, alert_locked_keys, is_upkeep_running, note_locked_keys
from node.runtime.nursery import bare_nursery
from node.text.console import Console
from node.wallet.keyring import is_remembered, recall_passphrase
from node.web.setup.background import BackgroundDaemon

POLL_S: Final = 5.0
START_POLL_S: Final = 0.25
UNANSWERED_S: Final = 3600.0
"""After this long without an answer, the alert about the locked keys also goes to the other channels."""
_KEYRING_UNLOCKED: Final = "keyring"


def run_at_login(
    choice: str, passphrase_file: str | None, home: Home, console: Console, unlock_in_browser: Callable[[], None]
) -> int:
    """Carry out one value of --at-login. `status` exits with 1 if the node does not start at login."""
    if choice == "start":
        try:
            is_running = _start(home, passphrase_file, console, unlock_in_browser, awaits_keyring=is_remembered(home))
        except CommandError as error:  # nobody reads the output
            trio.run(ask_at_login, "Lucid could not start", f"Backups and other upkeep are waiting: {error}")
            raise
        console.result({"running": is_running})
        return DONE if is_running else NO
    if choice == "on":
        state = start_at_login.enable_login_start(home, passphrase_file)
    else:
        state = start_at_login.disable_login_start(home) if choice == "off" else start_at_login.login_start(home)
    console.say(*describe_login_start(state))
    console.result({"at_login": state.command is not None, "entry": str(state.entry), "command": state.command})
    return NO if choice == "status" and state.command is None else DONE


def _start(
    home: Home,
    passphrase_file: str | None,
    console: Console,
    unlock_in_browser: Callable[[], None],
    *,
    awaits_keyring: bool,
) -> bool:
    """Start the node if necessary, and return whether upkeep is running."""
    home.check()
    if start_at_login.has_service(home):
        trio.run(_show_service_alerts, home)
        return True
    if answers(home.path):
        return True
    try:
        phrase = start_at_login.unattended_passphrase(home, passphrase_file)
    except CommandError as error:
        console.warn(str(error))
        if is_upkeep_running(home):
            return True
        _note_waiting(home)
        answer = trio.run(_ask_to_unlock, home, awaits_keyring)
        if answer == _KEYRING_UNLOCKED:
            return _start(home, passphrase_file, console, unlock_in_browser, awaits_keyring=False)
        if answer == "allow":
            unlock_in_browser()
            return True
        alert_locked_keys(home, on_desktop=False)
        return is_upkeep_running(home)
    daemon = BackgroundDaemon(home)
    daemon.start(phrase)
    while daemon.ask(STATUS) is None:
        time.sleep(START_POLL_S)
    return True


def _note_waiting(home: Home) -> None:
    if LOCKED_KEYS in load_failures(home.path):  # the last login ended without an answer
        Thread(target=partial(alert_locked_keys, home, on_desktop=False), daemon=True).start()
    note_locked_keys(home)


async def _ask_to_unlock(home: Home, awaits_keyring: bool) -> str | None:
    """Return the owner's answer. The question closes when they unlock the keys in another way, or their keyring."""
    answer = None

    async def await_keyring() -> None:
        nonlocal answer
        while not answer:  # the keyring may open after the autostart entries have run, as with an automatic login
            await trio.sleep(POLL_S)
            if await trio.to_thread.run_sync(recall_passphrase, home, abandon_on_cancel=True):
                answer = _KEYRING_UNLOCKED
        nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        if awaits_keyring:
            nursery.start_soon(await_keyring)
        nursery.start_soon(_cancel_once_unlocked, home, nursery.cancel_scope)
        text = "Backups and other upkeep are waiting. Press Unlock, or open Lucid from the application menu."
        answer = await ask_at_login("Lucid: the keys are locked", text, (("allow", "Unlock"), ("deny", "Later")))
        nursery.cancel_scope.cancel()
    return answer


async def _cancel_once_unlocked(home: Home, question: trio.CancelScope) -> None:
    alert_at = trio.current_time() + UNANSWERED_S
    while not await trio.to_thread.run_sync(is_upkeep_running, home):
        if trio.current_time() >= alert_at:
            alert_at += UNANSWERED_S
            await trio.to_thread.run_sync(lambda: alert_locked_keys(home, on_desktop=False), abandon_on_cancel=True)
        await trio.sleep(POLL_S)
    question.cancel()


async def _show_service_alerts(home: Home) -> None:
    """Show alerts until the logout, because the service's sandbox hides the desktop from it."""
    desktop, settings = DesktopAlerts(home), SettingsFollower(home, home.config())

    async def show() -> None:
        while True:
            if settings.current().alerts_desktop:
                await trio.to_thread.run_sync(desktop.show_new)
            await trio.sleep(POLL_S)

    async with bare_nursery() as nursery:
        nursery.start_soon(show)
        await wait_for_logout()
        nursery.cancel_scope.cancel()
