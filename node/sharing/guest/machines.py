"""The machines with unattended access that this node has saved, so that `connect NAME` reaches them."""

from base64 import b32decode
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import ClassVar, Final

from consensus.records import pack, unpack
from node.exits import NotFoundError, UsageError, explain_os_errors
from node.files.file_lock import file_lock
from node.files.state_file import DamagedConfigurationError, OnDamage, StateFile
from node.home.data_directory import Home
from node.sharing.links.link import DeviceLink, is_link, read_link
from node.text import value_parsers
from node.text.pasted_text import clean
from pipeline import durable

_KEY_CHARACTERS: Final = 52


@dataclass(frozen=True, slots=True)
class SavedMachine:
    """A device link under the name that its user chose."""

    VERSION: ClassVar = 1
    name: str
    address: str
    secret: bytes
    client_key: bytes

    @property
    def link(self) -> DeviceLink:
        """The link with which this node signs in."""
        return DeviceLink(self.address, self.secret, self.client_key)


@dataclass(frozen=True, slots=True)
class MachinesFile:
    """The content of HOME/machines."""

    VERSION: ClassVar = 1
    machines: tuple[SavedMachine, ...]


MACHINES: Final[StateFile[MachinesFile]] = StateFile(
    "machines",
    partial(unpack, MachinesFile),
    OnDamage.REFUSE,
    "no saved machine can be reached by its name",
    "run `rm {file}`, and add the machines again",
    DamagedConfigurationError,
)


def saved_machines(home: Home) -> list[SavedMachine]:
    """Return the saved machines. Raises DamagedFileError."""
    stored = MACHINES.read(home.machines)
    return [*stored.machines] if stored else []


def find_machine(home: Home, name: str) -> SavedMachine | None:
    """Return the machine with a name, whatever its case."""
    wanted = value_parsers.line(name).casefold()
    return next((machine for machine in saved_machines(home) if machine.name.casefold() == wanted), None)


def save_machine(home: Home, name: str, text: str, client_key: str = "") -> SavedMachine:
    """Save a device link, in place of any machine with that name. Raises CommandError."""
    link = read_link(text)
    if not isinstance(link, DeviceLink):
        raise UsageError("this link is for one session: save a link that `lucid-node access add NAME` has printed")
    if is_link(name):
        raise UsageError(f"“{name}” would be taken for a link: choose another name")
    machine = SavedMachine(name, link.address, link.secret, _read_client_key(client_key) if client_key else b"")
    _rewrite(home, name, lambda others: [*others, machine])
    return machine


def remove_machine(home: Home, name: str) -> None:
    """Forget a saved machine. Raises CommandError."""
    if (machine := find_machine(home, name)) is None:
        raise NotFoundError(f"no machine is saved as “{name}”: `lucid-node machines` lists them")
    _rewrite(home, machine.name, lambda others: others)


def _rewrite(home: Home, without: str, change: Callable[[list[SavedMachine]], list[SavedMachine]]) -> None:
    with explain_os_errors(f"{home.machines} cannot be written"), file_lock(home.version):
        others = [machine for machine in saved_machines(home) if machine.name.casefold() != without.casefold()]
        durable.replace(home.machines, pack(MachinesFile(tuple(change(others)))))


def _read_client_key(text: str) -> bytes:
    letters = clean(text).upper()
    try:
        if len(letters) == _KEY_CHARACTERS:
            return b32decode(letters + "====")
    except ValueError:
        pass
    raise UsageError(
        f"a client key has {_KEY_CHARACTERS} letters and digits: copy it again from `lucid-node access link NAME`"
    )
