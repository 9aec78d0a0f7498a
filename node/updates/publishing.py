"""The publishers' actions on a release repository, and reading a release's viewer from one."""

import shutil
import tempfile
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from securesystemslib.signer import CryptoSigner

from node.appliance.release_info import Release, RolloutStage, platform_of
from node.exits import UnavailableError, UsageError, explain_os_errors
from node.text.console import shell_word
from node.updates import build, debian
from node.updates.tuf_client import ReleaseSource
from node.updates.tuf_repository import KEYS, ReleaseRepository, public, signer
from node.wallet.vault import Secrets, open_vault, seal_vault
from pipeline import durable
from pipeline.clock import wall_ms

STAGES: Final = ((0, 5), (24, 25), (72, 100))
"""The default rollout, as hours after publication and percent of nodes."""
ONLINE: Final = "online"


def create_repository(folder: ReleaseRepository, keys: Path, phrase: bytes) -> int:
    """Generate signing keys in `keys`, create a repository signed by them, and return their number.

    An interrupted call is completed with the keys that it has written. Raises CommandError.
    """
    names = [*(f"{role}-{number + 1}" for role, (count, _) in KEYS.items() for number in range(count)), ONLINE]
    files = {name: keys / f"{name}.key" for name in names}
    with explain_os_errors(f"{keys} cannot be written"):
        written = {name: file for name, file in files.items() if file.exists()}
        folder.refuse_if_created()
        if written and not folder.is_begun:
            raise UnavailableError(f"{min(written.values())} exists already: choose another directory for the keys")
        generated = {
            name: open_vault(written[name].read_bytes(), phrase) if name in written else Secrets.generate()
            for name in names
        }
        folder.create(
            {
                role: [public(generated[name].identity.public) for name in names if name.startswith(role)]
                for role in KEYS
            },
            public(generated[ONLINE].identity.public),
        )
        durable.make_directory(keys)
        for name in sorted(files.keys() - written.keys()):
            durable.create(files[name], seal_vault(generated[name], phrase))
    folder.sign([signer(secrets.identity_seed) for secrets in generated.values()])
    return len(generated)


def create_signing_key(file: Path, phrase: bytes) -> bytes:
    """Write a new signing key, and return its public key. Raises UnavailableError."""
    secrets = Secrets.generate()
    with explain_os_errors(f"{file} cannot be written"):
        durable.create(file, seal_vault(secrets, phrase))
    return secrets.identity.public


@dataclass(frozen=True, slots=True)
class PublishRequest:
    """The platforms and the rollout of a release."""

    pythons: Sequence[str]
    machines: Sequence[str]
    stages: Sequence[tuple[int, int]]
    debian: Path | None
    """The directory for Debian packages, if they are wanted."""
    man_pages: Mapping[str, str]


def publish_release(
    folder: ReleaseRepository,
    request: PublishRequest,
    unlock_signers: Callable[[], list[CryptoSigner]],
    report: Callable[[str], None],
    wheel_progress: Callable[[], AbstractContextManager[Callable[[int, int], None]]],
) -> list[Path]:
    """Build a release from this checkout, add it to the repository, and return its Debian packages."""
    checkout = build.this_checkout()
    version = build.version_of(checkout)
    before = folder.releases()
    if any(release.version == version for release in before) or folder.was_released(version):
        raise UsageError(
            f"version {version} was already published in {folder.path}, and nodes may be running it: "
            f"raise the version in pyproject.toml{_signing_hint(folder)}"
        )
    signers = unlock_signers()
    cache = build.wheel_cache(checkout)
    own = build.own_wheel(checkout, cache)
    houses = dict[str, list[Path]]()
    packages = list[Path]()
    for python in request.pythons:
        for machine in request.machines:
            platform = platform_of(python, machine)
            report(f"Wheels for {platform} …")
            with wheel_progress() as progress:
                wheels = build.wheelhouse(checkout / "requirements.lock", python, machine, cache / platform, progress)
            houses[platform] = [own, *wheels]
            if request.debian is not None:
                packages.append(
                    debian.package(
                        version, python, machine, houses[platform], request.debian, man_pages=request.man_pages
                    )
                )
                report(f"Wrote {packages[-1]}.")
    stages = tuple(RolloutStage(epochs, percent) for epochs, percent in request.stages)
    now = wall_ms()
    number = max(now, *(1 + release.number for release in before), 0)  # also above those of withdrawn releases
    new = Release(version, number, now, stages, build.to_wheelhouses(houses))
    pages = (
        build.extract_page(own, build.VIEWER_IN_WHEEL, cache / new.viewer),
        build.extract_page(own, build.AUDITOR_PAGE_IN_WHEEL, cache / new.auditor_page),
        build.extract_page(own, build.CHECKER_IN_WHEEL, cache / new.checker),
    )
    folder.list_releases(lambda known: (new, *known), {*pages, *(file for files in houses.values() for file in files)})
    folder.sign(signers)
    return packages


def build_unsigned(python: str, machine: str, into: Path, man_pages: Mapping[str, str]) -> list[Path]:
    """Build this checkout's wheel, and its Debian package if dpkg is installed. Raises CommandError."""
    checkout = build.this_checkout()
    build.version_of(checkout)
    with explain_os_errors(f"{into} cannot be written"):
        into.mkdir(parents=True, exist_ok=True)
        if shutil.which("dpkg-deb") is None:
            return [build.own_wheel(checkout, into)]
        package = debian.built(checkout, python, machine, into, man_pages)
        wheel = next(build.wheel_cache(checkout).glob("lucid_node-*.whl"))
        durable.write(into / wheel.name, wheel.read_bytes())
        return [package, into / wheel.name]


def _signing_hint(folder: ReleaseRepository) -> str:
    """Return what a refusal must add if the same command may have been interrupted before it had signed."""
    if not folder.missing_signatures():
        return ""
    command = f"lucid-node release sign {shell_word(folder.path)} --key FILE"
    return f". Nodes do not see the last change yet, because it lacks signatures: finish with `{command}`"


def withdraw_release(folder: ReleaseRepository, version: str) -> None:
    """Remove a release from the list, which must then be signed. Raises UsageError."""
    if all(release.version != version for release in folder.releases()):
        raise UsageError(
            f"{folder.path} has no release {version}: `lucid-node release show DIR` lists them{_signing_hint(folder)}"
        )
    folder.list_releases(lambda known: tuple(release for release in known if release.version != version))


def verified_viewer(folder: str, root: bytes, version: str | None) -> tuple[Release, bytes]:
    """Return a release, by default the newest, and its signed standalone viewer. Raises CommandError."""
    with tempfile.TemporaryDirectory() as trusted:
        source = ReleaseSource(str(Path(folder).absolute()), Path(trusted), root, None)
        release = next((each for each in source.releases() if version in {None, each.version}), None)
        page = None if release is None else source.viewer(release)
    if release is None or page is None:
        which = f"release {version}" if version else "its newest release"
        raise UnavailableError(
            f"{folder} has no signed viewer for {which}: `lucid-node release show DIR` lists the viewers"
        )
    return release, page
