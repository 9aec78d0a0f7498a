"""What a node takes from a folder of releases: nothing that enough keys have not signed, nothing older than it has seen.

The folder lies on this machine, as on a stick, or at an onion, which is asked through the node's own tor alone. A wheel whose
transfer breaks off goes on where it was.

Source: python-tuf's client.
"""

import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from http import HTTPStatus
from pathlib import Path
from typing import Final, TypeVar
from urllib.parse import quote, unquote, urlsplit

from tuf.api.exceptions import (
    BadVersionNumberError,
    DownloadError,
    DownloadHTTPError,
    ExpiredMetadataError,
    LengthOrHashMismatchError,
    RepositoryError,
    UnsignedMetadataError,
)
from tuf.ngclient import Updater, UpdaterConfig
from tuf.ngclient.fetcher import FetcherInterface

from consensus.encoding import MalformedError
from consensus.records import unpack
from node.appliance.release_info import LISTED, Release, Releases
from node.exits import CheckFailedError, UnavailableError, UsageError, reason
from node.net.endpoints import Endpoint
from node.tor.http import HttpClient, HttpError
from node.tor.onion import BadOnionError, parse_onion

Found = TypeVar("Found")
PIECE: Final = 1 << 16
TRIES: Final = 8
"""How often one file is taken up again."""
SILENCE_S: Final = 120.0
_ISOLATION: Final = "lucid updates"
_SAID: Final = (
    (
        ExpiredMetadataError,
        "its list has expired: its publishers have to renew it, or the clock of this machine is wrong",
    ),
    (
        BadVersionNumberError,
        "it shows an older list than this node has seen: it is behind, or somebody wants an old version back",
    ),
    (UnsignedMetadataError, "too few of its publishers' keys have signed it"),
    (LengthOrHashMismatchError, "a file in it is not the one that was signed"),
)


def checked_source(text: str) -> str:
    """Where releases are: a folder's whole path, or http://ADDRESS.onion; raises Usage for what leads past tor."""
    if text.startswith(("/", "file:///")):
        return text.removeprefix("file://").rstrip("/") or "/"
    found = re.fullmatch(r"(?:http://)?([^/:@?#%]+)(:\d{1,5})?((?:/[^?#\s]*)?)", text.strip(), re.IGNORECASE)
    try:
        onion = parse_onion(found[1].lower() if found else text)
    except BadOnionError as error:
        raise UsageError(
            f"{text} is neither a folder's whole path nor http://ADDRESS.onion: updates come through tor alone ({error})"
        ) from error
    return f"http://{onion}.onion{found[2] or '' if found else ''}{found[3].rstrip('/') if found else ''}"


class _FolderFetcher(FetcherInterface):
    """Reads files."""

    def _fetch(self, url: str) -> Iterator[bytes]:
        try:
            with Path(unquote(urlsplit(url).path)).open("rb") as file:
                while piece := file.read(PIECE):
                    yield piece
        except FileNotFoundError as error:
            raise DownloadHTTPError(f"{error.filename} is not there", 404) from error
        except OSError as error:
            raise DownloadError(f"{error.filename} cannot be read: {reason(error)}") from error


class _OnionFetcher(FetcherInterface):
    """Asks an onion by HTTP through a tor's SOCKS port, which alone knows what the name means."""

    def __init__(self, socks: Endpoint) -> None:
        self._socks = socks

    def _fetch(self, url: str) -> Iterator[bytes]:
        done, tries = 0, 0
        while True:
            try:
                for piece in self._rest(url, done):
                    done, tries = done + len(piece), 0
                    yield piece
            except HttpError as error:
                tries += 1
                if tries == TRIES or not error.retry:
                    raise DownloadError(str(error)) from error
            else:
                return

    def _rest(self, url: str, done: int) -> Iterator[bytes]:
        """A file from a byte on."""
        with (
            closing(HttpClient(self._socks, _ISOLATION, SILENCE_S)) as client,
            client.stream("GET", url, {"range": f"bytes={done}-"} if done else {}) as answer,
        ):
            if answer.status == HTTPStatus.REQUESTED_RANGE_NOT_SATISFIABLE:  # it was whole already
                return
            if answer.status not in {HTTPStatus.OK, HTTPStatus.PARTIAL_CONTENT}:
                raise DownloadHTTPError(f"{urlsplit(url).path} was answered with {answer.status}", answer.status)
            skip = done if answer.status == HTTPStatus.OK else 0
            for piece in answer.body:
                if len(piece) > skip:
                    yield piece[skip:]
                skip = max(0, skip - len(piece))


class ReleaseSource:
    """A folder of releases as one node sees it; `trusted` keeps what it has seen, and begins with the root it was given."""

    def __init__(self, source: str, trusted: Path, root: bytes, socks: Endpoint | None) -> None:
        """Raises Usage for a root that is none."""
        self.source = source
        base = f"file://{quote(source)}"
        fetcher: FetcherInterface = _FolderFetcher()
        if not source.startswith("/"):
            if socks is None:
                raise UsageError(f"{source} is an onion, and this home has no tor: take the releases from a folder")
            base, fetcher = source, _OnionFetcher(socks)
        self._wheels = trusted / "wheels"
        try:
            self._wheels.mkdir(parents=True, exist_ok=True)
            self._updater = Updater(
                str(trusted),
                f"{base}/metadata/",
                str(self._wheels),
                f"{base}/targets/",
                fetcher=fetcher,
                config=UpdaterConfig(),
                bootstrap=root,
            )
        except RepositoryError as error:
            raise UsageError(f"this is no root of releases that is signed by its own keys: {error}") from error
        except OSError as error:
            raise UnavailableError(f"{error.filename} cannot be written: {reason(error)}") from error

    def releases(self) -> tuple[Release, ...]:
        """Those that there are now; raises Refuted for what was not signed so, Unavailable for what was not reached."""
        return self._taken(lambda: unpack(Releases, self._file(LISTED).read_bytes()).releases)

    def wheels(self, names: Sequence[str], tell: Callable[[int, int], None] = lambda _done, _all: None) -> list[Path]:
        """These wheels, fetched where they are not here yet; raises as `releases` does."""
        found = []
        for done, name in enumerate(names):
            tell(done, len(names))
            found.append(self._taken(lambda name=name: self._file(name)))  # type: ignore[misc]
        return found

    def forget(self, needed: frozenset[str]) -> None:
        """Remove the wheels that no kept version was made of."""
        for file in self._wheels.iterdir():
            if file.name not in needed:
                file.unlink()

    def _file(self, name: str) -> Path:
        target = self._updater.get_targetinfo(name)
        if target is None or not re.fullmatch(r"[\w.+-]+", name):
            raise RepositoryError(f"it lists no {name}")
        return Path(self._updater.find_cached_target(target) or self._updater.download_target(target))

    def _taken(self, take: Callable[[], Found]) -> Found:
        try:
            return take()
        except RepositoryError as error:
            said = next((words for kind, words in _SAID if isinstance(error, kind)), str(error))
            raise CheckFailedError(f"nothing was taken from {self.source}: {said}") from error
        except MalformedError as error:
            raise CheckFailedError(
                f"nothing was taken from {self.source}: its list is for another version of this program ({error})"
            ) from error
        except DownloadError as error:
            raise UnavailableError(f"{self.source} was not reached: {error}") from error
        except OSError as error:
            raise UnavailableError(f"{error.filename} cannot be written: {reason(error)}") from error
