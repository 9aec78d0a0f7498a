"""The files that can be verified or extracted: bundles in any packaging, visit files and exported logs."""

import contextlib
import os
import re
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Final

from node.exits import UnavailableError, reason
from node.files.input_files import map_input, open_input
from node.home.data_directory import Home
from node.sessions.id_prefix import is_id_prefix
from pipeline.exhibits.names import PROOF, REQUIRED_FILES
from pipeline.proofs.archive import VERSION_NAME
from pipeline.proofs.delivery import STATEMENT_TAG
from pipeline.proofs.html_page import has_script, is_mail
from pipeline.proofs.packaging import EMPTY_PAGE, Unpacked, name_beside, unpack_bundle
from pipeline.proofs.released_pages import PageCheck, check_page
from pipeline.proofs.repacked import PackagingCause
from pipeline.proofs.visit import is_visit_file

OWN_LOG: Final = "log"
_PROBE_BYTES: Final = 64 << 10
_MAIL: Final = "it is an e-mail message or a web archive: save the attachment or the original file, and check that"
_NOT_A_BUNDLE: Final = "it is not a proof bundle, or its start is damaged: ask for the file as Lucid exported it"
_PART_OF_EXHIBIT: Final = "it is one file of an exhibit, and holds no proof: verify the exhibit's ZIP file or directory"


def names_visit_file(name: str) -> bool:
    """Return whether an argument names an MP4 file, which can only be verified as a visit file."""
    if not os.path.isfile(name):
        return False
    with open_input(name, "file") as file:
        is_video = is_visit_file(file.read(8))
    is_damaged_at_start = not is_video and name.lower().endswith(".mp4") and has_statement(name)
    return (is_video and not runs_in_browser(name)) or is_damaged_at_start


def runs_in_browser(name: str) -> bool:
    """Return whether a file would run a script if it were opened. Such a file can only be verified as a page."""
    if not os.path.isfile(name):
        return False
    with map_input(name) as view:
        return has_script(name, view)


def has_statement(name: str) -> bool:
    """Return whether a file has the trace of a signed statement, which tells a visit file from an ordinary video."""
    with map_input(name) as view:
        return re.search(STATEMENT_TAG, view) is not None


def names_admin_log(name: str) -> bool:
    """Return whether an argument is the word `log`, or names a file that starts like an export of a log."""
    if name == OWN_LOG or not os.path.isfile(name):
        return name == OWN_LOG
    with open_input(name, "file") as file:
        start = file.read(_PROBE_BYTES).removeprefix(b"\xef\xbb\xbf")
    return start.startswith(b"{") and b'"actor"' in start and b'"seq"' in start and not runs_in_browser(name)


@contextlib.contextmanager
def open_bundle_file(name: str) -> Iterator[tuple[str, Unpacked]]:
    """Open a bundle in any packaging, or the bundle beside a page. Yield the name of the file read, and its content.

    Raise UnavailableError if the file cannot be read or there is no space to unpack it.
    """
    with contextlib.ExitStack() as stack:
        view = stack.enter_context(map_input(name))
        file = _unpack(name, view)
        beside = name_beside(view) if file.problem == EMPTY_PAGE and not file.layers else None
        if beside and Path(beside).name == beside and os.path.isfile(path := Path(name).parent / beside):
            name = str(path)
            bundle = _unpack(name, stack.enter_context(map_input(name)))
            file = replace(bundle, pages=file.pages + bundle.pages)
        if file.problem is None and not starts_as_bundle(file):
            problem, cause = _why_no_bundle(name, file.data)
            file = replace(file, data=memoryview(b""), problem=problem, cause=cause)
        yield name, file


def _why_no_bundle(name: str, content: memoryview) -> tuple[str, PackagingCause]:
    if Path(name).name in {*REQUIRED_FILES} - {PROOF}:
        return _PART_OF_EXHIBIT, PackagingCause.NO_PROOF
    return (_MAIL, PackagingCause.PACKED) if is_mail(content) else (_NOT_A_BUNDLE, PackagingCause.NO_PROOF)


def check_pages(file: Unpacked) -> PageCheck | None:
    """Return the verdict on the web page that came with a bundle. Of several, it is one that is not released."""
    pages = [check_page(page.name, page.data) for page in file.pages]
    return min(pages, key=lambda page: page.is_released, default=None)


def check_not_special(name: str) -> None:
    """Raise UnavailableError for a pipe or a device, in which a verifier cannot seek."""
    if os.path.exists(name) and not (os.path.isfile(name) or os.path.isdir(name)):
        raise UnavailableError(f"{name} is a pipe or a device: save the bundle to a file first")


def _unpack(name: str, view: memoryview) -> Unpacked:
    try:
        return unpack_bundle(view, name)
    except OSError as error:
        raise UnavailableError(
            f"{name} cannot be unpacked in the temporary directory ({reason(error)}): set TMPDIR to one with more space"
        ) from error


def starts_as_bundle(file: Unpacked) -> bool:
    """Return whether a file's content starts with the name of a bundle's first file."""
    return bytes(file.data[: len(VERSION_NAME)]) == VERSION_NAME.encode()


def check_bundle_exists(name: str, home: Home) -> None:
    """Raise UnavailableError if `name` can only be a missing bundle, because there is no data directory.

    Without this check, an auditor who mistypes a file name would be advised to run `init`.
    """
    if is_id_prefix(name):
        return
    try:
        home.check()
    except UnavailableError:
        problem = "is not a regular file" if os.path.exists(name) else "does not exist"
        raise UnavailableError(f"{name} {problem}: name a bundle file or a local session") from None
