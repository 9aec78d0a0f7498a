"""What a device's virtual desktop needs on this machine. `access add`, `doctor` and each start ask here."""

import shlex
import shutil

from node.access.devices import DesktopChoice, DeviceDesktop
from node.appliance.access_units import account_socket
from node.exits import UnavailableError
from node.virtual_desktops.application.command import check_application
from node.virtual_desktops.application.layout import check_layout
from node.virtual_desktops.desktop import session_command
from node.virtual_desktops.sandbox.contents import DesktopNetwork
from node.virtual_desktops.sandbox.enclosure import NoSandboxError, check_enclosure
from pipeline.system_packages import install_command


def check_programs(desktop: DeviceDesktop) -> None:
    """Raise UnavailableError if a program is missing, and UsageError for an invalid application or layout."""
    if desktop.choice is DesktopChoice.LOGIN:
        return
    if shutil.which("Xvfb") is None:
        raise UnavailableError(f"a virtual desktop needs more packages: {install_command('xvfb')}")
    if desktop.is_sandboxed:
        try:
            check_enclosure(DesktopNetwork(desktop.network))
        except NoSandboxError as error:
            raise sandbox_refusal(str(error)) from error
    if desktop.layout:
        check_layout(desktop.layout)
    if desktop.application:
        check_application(desktop.application)
        return
    session_command(is_marked=True, own=desktop.session)
    program = next((word for word in shlex.split(desktop.session) if "=" not in word), None)
    if program and shutil.which(program) is None:
        raise UnavailableError(f"the desktop's command {program} is not installed: install it, or choose another")


def sandbox_refusal(problem: str) -> UnavailableError:
    """Return the error for a device whose sandbox cannot be built."""
    return UnavailableError(
        f"the sandbox does not start, because {problem}. A device with --account needs none, and one with "
        "--no-sandbox gets your files and your keys instead"
    )


def check_account(desktop: DeviceDesktop) -> None:
    """Raise UnavailableError if a desktop is to run under an account for which no service is set up."""
    if desktop.account and not account_socket(desktop.account).exists():
        raise UnavailableError(
            f"no service starts desktops as {desktop.account}: run `sudo lucid-node access on` on the machine"
        )
