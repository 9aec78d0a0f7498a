"""Finds out why a system refuses bubblewrap its namespaces, and how to allow them."""

from pathlib import Path
from typing import Final

from node.text.console import shell_word
from node.virtual_desktops.sandbox.kernel import is_restricted_by_apparmor

_PROFILE: Final = "abi <abi/4.0>, profile bwrap /usr/bin/bwrap flags=(unconfined) { userns, }"
"""It has the name of the profile that Ubuntu ships from 25.04 on, so that one replaces the other. Of two differently
named profiles for one program, the kernel applies neither."""
_PROFILES: Final = Path("/etc/apparmor.d")


def namespace_remedy() -> str:
    """Return the sentence that says how to let bubblewrap create namespaces, also after a reboot."""
    if is_restricted_by_apparmor():
        ours, ubuntus = _PROFILES / "lucid-bwrap", _PROFILES / "bwrap-userns-restrict"
        # A reload would leave the profile of a removed or rewritten file in the kernel.
        steps = [f"sudo apparmor_parser -R {shell_word(ours)}; sudo rm {shell_word(ours)}"] if ours.exists() else []
        if not ubuntus.exists():
            steps.append(f"echo '{_PROFILE}' | sudo tee {shell_word(ours)}")
        steps.append(f"sudo apparmor_parser -r {shell_word(ubuntus if ubuntus.exists() else ours)}")
        return f"Allow it to create namespaces with `{' && '.join(steps)}`"
    return (
        "It needs user namespaces: in /etc/sysctl.d, set user.max_user_namespaces=10000 and, on Debian, "
        "kernel.unprivileged_userns_clone=1, then run `sudo sysctl --system`"
    )
