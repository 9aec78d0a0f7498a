"""What the system account of a revoked device can still run. Stopping that needs root, so Lucid only advises."""

from typing import Final, TypedDict

from node.access.devices import AccessDevice, load_record
from node.home.data_directory import Home
from node.text.console import shell_word

_COMMANDS: Final = {
    "logins": "sudo usermod --lock --expiredate 1 {account}",
    "cron": "sudo crontab -u {account} -r",
    "at": "sudo find /var/spool/cron/atjobs -type f -user {account} -delete",
    "services": "sudo loginctl disable-linger {account}",
    "processes": "sudo pkill -KILL -u {account}",
}
"""Processes come last, because each of the others could start new ones."""


class RemainingAccount(TypedDict):
    """An account that outlasts its device."""

    name: str
    commands: dict[str, str]
    """For each way in which it can still run programs, the command that ends that."""
    devices: list[str]
    """The other devices that use it, which those commands would lock out too."""


def remaining_account(home: Home, revoked: AccessDevice) -> RemainingAccount | None:
    """Describe the account of a revoked device, if it had one. Raises UnavailableError."""
    if not (account := revoked.desktop.account):
        return None
    record = load_record(home)
    return RemainingAccount(
        name=account,
        commands={way: command.format(account=shell_word(account)) for way, command in _COMMANDS.items()},
        devices=[device.name for device in (record.devices if record else ()) if device.desktop.account == account],
    )
