"""Downloads releases with TUF, which rejects anything that has too few signatures or is older than what was seen.

The repository is a local directory, for example on a USB drive, or an onion service, which is reached only through the
node's tor. An interrupted download resumes where it stopped.

Source: python-tuf's client.
"""

import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from http import HTTPStatus
from pathlib import Path
from typing import Final, TypeVar
from urllib.parse import quote, unquote, urlsplit

from tuf.api import exceptions
from tuf.ngclient import Updater, UpdaterConfig
from tuf.ngclient.fetcher import FetcherInterface

from consensus.encoding import MalformedError
from consensus.records import unpack
from node.appliance.release_info import LISTED, Release, Releases
from node.exits import CheckFailedError, UnavailableError, UsageError, reason
from node.net.endpoints import Endpoint
from node.tor.http import HttpClient, HttpError
from node.tor.onion import BadOnionError, parse_onion
from pipeline import durable

Result = TypeVar("Result")
PIECE: Final = 1 << 16
TRIES: Final = 8
"""The number of consecutive attempts to resume one file."""
SILENCE_S: Final = 120.0
_ISOLATION: Final = "lucid updates"
_TUF_MESSAGES: Final = (
    (
        exceptions.ExpiredMetadataError,
        "its metadata has expired: the publishers must renew it, unless this machine's clock is wrong",
    ),
    (
        exceptions.BadVersionNumberError,
        "its metadata is older than what this node has seen: the source is out of date, or this is a rollback attack",
    ),
    (exceptions.UnsignedMetadataError, "too few of the publishers' keys have signed it"),
    (exceptions.LengthOrHashMismatchError, "a file does not match its signed hash"),
)


def parse_source(text: str) -> str:
    """Validate an update source: an absolute path or http://ADDRESS.onion. Raises UsageError for anything else."""
    if text.startswith(("/", "file:///")):
        return text.removeprefix("file://").rstrip("/") or "/"
    match = re.fullmatch(r"(?:http://)?([^/:@?#%]+)(:\d{1,5})?((?:/[^?#\s]*)?)", text.strip(), re.IGNORECASE)
    try:
        onion = parse_onion(match[1].lower() if match else text)
    except BadOnionError as error:
        raise UsageError(
            f"{text} is neither an absolute path nor http://ADDRESS.onion: "
            f"updates are downloaded only through Tor ({error})"
        ) from error
    return f"http://{onion}.onion{match[2] or '' if match else ''}{match[3].rstrip('/') if match else ''}"


class _FolderFetcher(FetcherInterface):
    """A TUF fetcher that reads a release repository in a local directory."""

    def _fetch(self, url: str) -> Iterator[bytes]:
        try:
            with Path(unquote(urlsplit(url).path)).open("rb") as file:
                while piece := file.read(PIECE):
                    yield piece
        except FileNotFoundError as error:
            raise exceptions.DownloadHTTPError(f"{error.filename} does not exist", 404) from error
        except OSError as error:
            raise exceptions.DownloadError(f"cannot read {error.filename}: {reason(error)}") from error


class _OnionFetcher(FetcherInterface):
    """A TUF fetcher that downloads from an onion service through tor's SOCKS port, which also resolves the name."""

    def __init__(self, socks: Endpoint) -> None:
        self._socks = socks

    def _fetch(self, url: str) -> Iterator[bytes]:
        done = 0
        tries = 0
        while True:
            try:
                for piece in self._rest(url, done):
                    done = done + len(piece)
                    tries = 0
                    yield piece
            except HttpError as error:
                tries += 1
                if tries == TRIES or not error.retry:
                    raise exceptions.DownloadError(str(error)) from error
            else:
                return

    def _rest(self, url: str, done: int) -> Iterator[bytes]:
        """Yield a file's content from an offset."""
        with (
            closing(HttpClient(self._socks, _ISOLATION, SILENCE_S)) as client,
            client.stream("GET", url, {"range": f"bytes={done}-"} if done else {}) as answer,
        ):
            if answer.status == HTTPStatus.REQUESTED_RANGE_NOT_SATISFIABLE:  # the download was already complete
                return
            if answer.status not in {HTTPStatus.OK, HTTPStatus.PARTIAL_CONTENT}:
                raise exceptions.DownloadHTTPError(
                    f"the request for {urlsplit(url).path} failed with HTTP {answer.status}", answer.status
                )
            skip = done if answer.status == HTTPStatus.OK else 0
            for piece in answer.body:
                if len(piece) > skip:
                    yield piece[skip:]
                skip = max(0, skip - len(piece))


class ReleaseSource:
    """A node's view of a release repository. `trusted` caches the verified metadata, starting from the given root."""

    def __init__(self, source: str, trusted: Path, root: bytes, socks: Endpoint | None) -> None:
        """Open the repository. Raises UsageError for an invalid root."""
        self.source = source
        base = f"file://{quote(source)}"
        fetcher: FetcherInterface = _FolderFetcher()
        if not source.startswith("/"):
            if socks is None:
                raise UsageError(
                    f"{source} is an onion service, but this node has no tor: use a directory as the update source"
                )
            base = source
            fetcher = _OnionFetcher(socks)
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
        except exceptions.RepositoryError as error:
            raise UsageError(
                f"the trusted root file of the release repository is not a valid, self-signed TUF root: {error}"
            ) from error
        except OSError as error:
            raise UnavailableError(f"cannot write {error.filename}: {reason(error)}") from error

    def releases(self) -> tuple[Release, ...]:
        """Return the current releases.

        Raises CheckFailedError if verification fails, and UnavailableError if the source is unreachable.
        """
        return self._translate_errors(self._read_releases)

    def _read_releases(self) -> tuple[Release, ...]:
        listed = self._file(LISTED)
        # python-tuf does not sync its metadata, without which an older list of releases would be accepted.
        files = list(self._wheels.parent.rglob("*.json"))
        for path in (*files, listed, *{file.parent for file in (*files, listed)}):
            durable.sync(path)
        return unpack(Releases, listed.read_bytes()).releases

    def wheels(
        self, names: Sequence[str], progress: Callable[[int, int], None] = lambda _done, _all: None
    ) -> list[Path]:
        """Return the named wheels, downloading those that are not cached. Raises like `releases`."""
        paths = []
        for done, name in enumerate(names):
            progress(done, len(names))
            paths.append(self._translate_errors(lambda name=name: self._file(name)))  # type: ignore[misc]
        return paths

    def viewer(self, release: Release) -> bytes | None:
        """Return a release's standalone viewer, or None if it has none. Raises like `releases`."""
        if self._translate_errors(lambda: self._updater.get_targetinfo(release.viewer)) is None:
            return None
        return self._translate_errors(lambda: self._file(release.viewer).read_bytes())

    def forget(self, needed: frozenset[str]) -> None:
        """Delete the cached wheels that are not in `needed`."""
        for file in self._wheels.iterdir():
            if file.name not in needed:
                file.unlink()

    def _file(self, name: str) -> Path:
        target = self._updater.get_targetinfo(name)
        if target is None or not re.fullmatch(r"[\w.+-]+", name):
            raise exceptions.RepositoryError(f"its signed metadata does not list the file {name}")
        return Path(self._updater.find_cached_target(target) or self._updater.download_target(target))

    def _translate_errors(self, take: Callable[[], Result]) -> Result:
        try:
            return take()
        except exceptions.RepositoryError as error:
            explanation = next((words for kind, words in _TUF_MESSAGES if isinstance(error, kind)), str(error))
            raise CheckFailedError(f"rejected the update source {self.source}: {explanation}") from error
        except MalformedError as error:
            raise CheckFailedError(
                f"rejected the update source {self.source}: its list of releases is for another version of Lucid "
                f"({error})"
            ) from error
        except exceptions.DownloadError as error:
            raise UnavailableError(f"cannot reach {self.source}: {error}") from error
        except OSError as error:
            raise UnavailableError(f"cannot write {error.filename}: {reason(error)}") from error
