"""The policies page: creates policy files for `share --policy` in HOME/policies, and lists each one's sessions."""

import json
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final, TypedDict
from urllib.parse import quote
from zoneinfo import available_timezones

from fastapi import APIRouter
from fastapi.responses import Response

from consensus.ids import Network
from consensus.records import unpack
from node.exits import CheckFailedError, CommandError, ErrorId, UnavailableError, UsageError, reason
from node.home.data_directory import Home
from node.network_spec.membership import network_of
from node.sessions.read_home import open_for_reading, records_of
from node.sessions.records import newest
from node.sharing.files.filenames import clean
from node.sharing.policies.policy import describe_policy
from node.sharing.policies.policy_file import FIRST_LINE, LAST_LINE, InvalidPolicyError, parse_policy, read_policy
from node.store.reading import Reader, has_store
from node.text.value_parsers import line
from node.web.accounts import Scope
from node.web.auth import Form, needs
from node.web.daemon_client import DaemonClientDep
from node.web.errors import forms_on
from node.web.forms.refusals import FieldError, field_error, refusal_of
from node.web.pages.i18n import translatable
from node.web.rendering import download_headers, see_other
from node.web.request_log import logs
from pipeline import durable
from pipeline.proofs.manifest import Signed, open_opening
from pipeline.proofs.policy import extract_policy, policy_digest, verify_policy
from pipeline.proofs.rights import RIGHT_NAMES

router: Final = APIRouter(prefix="/policies", dependencies=[forms_on("/policies")])
SUFFIX: Final = ".policy"
SESSIONS_LISTED: Final = 1_000
"""The number of recent sessions that are listed with their policies."""
SETTINGS: Final[Mapping[str, tuple[str, ...]]] = {
    "files": ("allow", "deny", "largest"),
    "visits": ("guests", "hours", "clock", "longest"),
    "screen": ("cover", "zones", "applications", "others"),
}
"""The form's fields, by section of the policy file."""


class _PolicyUse(TypedDict):
    sessions: list[dict[str, object]]
    words: list[str]


def policies(home: Home) -> dict[str, object]:
    """Describe each policy file and list the sessions that used it. Blocks."""
    held = _sessions_by_policy(home)
    network = network_of(home)
    files = [_describe_file(path, network, held) for path in _policy_files(home)]
    known = {file["digest"] for file in files}
    others = [{"digest": name, **fields} for name, fields in held.items() if name not in known]
    values: dict[str, object] = {"files": files, "others": others, "looked": _listing_limit(home)}
    return values | {"zones": sorted(available_timezones())}


def _policy_files(home: Home) -> list[Path]:
    """Return the saved policies. Raises OSError, so that an unreadable directory is not shown as empty."""
    files = home.policies.iterdir() if home.policies.exists() else ()
    return sorted(file for file in files if file.name.endswith(SUFFIX))


def _listing_limit(home: Home) -> int | None:
    """Return how many sessions are listed with their policies, or None if all are."""
    if not has_store(home.store):
        return None
    with open_for_reading(home.records) as reader:
        return SESSIONS_LISTED if reader.count("sessions") > SESSIONS_LISTED else None


def _describe_file(path: Path, network: Network, held: Mapping[str, _PolicyUse]) -> dict[str, object]:
    values: dict[str, object] = {
        "name": path.name.removesuffix(SUFFIX),
        "place": str(path),
        "digest": "",
        "words": [],
        "wrong": "",
    }
    warnings = list[str]()
    try:
        policy = read_policy(str(path), warnings.append)
    except CommandError as error:  # the file was edited by hand
        return values | {"wrong": str(error), "sessions": [], "warnings": []}
    name = policy_digest(policy, network).hex()
    return values | {
        "digest": name,
        "words": [*describe_policy(policy)],
        "warnings": warnings,
        "sessions": held[name]["sessions"] if name in held else [],
    }


def _sessions_by_policy(home: Home) -> dict[str, _PolicyUse]:
    """Group the recent sessions by policy digest, with a description of each policy in case its file is gone."""
    policies = dict[str, _PolicyUse]()
    if not has_store(home.store):
        return policies
    with open_for_reading(home.records) as reader:
        for _, summary in zip(range(SESSIONS_LISTED), newest(reader), strict=False):
            packed = reader.get("sessions", (summary.session,))
            if packed is None or not any(named := open_opening(unpack(Signed, packed)).policy):
                continue
            group = policies.setdefault(named.hex(), {"sessions": [], "words": []})
            group["sessions"].append({"session": summary.session.hex(), "started": summary.started})
            group["words"] = group["words"] or _describe_recorded_policy(reader, summary.session)
    return policies


def _describe_recorded_policy(reader: Reader, session: Any) -> list[str]:
    """Describe the policy in a session's signed records; empty until the session is closed."""
    kept = records_of(reader, session)
    signed = None if kept.manifest is None else extract_policy(kept.manifest.incidents)
    if signed is None:
        return []
    opening = kept.opening
    return [*describe_policy(verify_policy(signed, opening.policy, opening.identity, opening.network))]


def _form_to_toml(sent: Mapping[str, str]) -> str:
    """Convert the form to the text of a policy file."""

    def rows() -> Iterator[str]:
        yield (
            "# A policy for a shared desktop. Use it with `lucid-node share --policy FILE`; "
            "check it with `lucid-node policy check FILE`."
        )
        yield "[rights]"
        for word in ("may", "begin"):
            yield f"{word} = {json.dumps([right for right in RIGHT_NAMES if sent.get(f'{word} {right}')])}"
        for section, names in SETTINGS.items():
            given = {name: text for name in names if (text := line(sent.get(name, "")))}
            if given:
                yield f"\n[{section}]"
                yield from (f"{name} = {json.dumps(text, ensure_ascii=False)}" for name, text in given.items())

    return "\n".join([FIRST_LINE, *rows(), LAST_LINE, ""])


def save_policy(home: Home, sent: Mapping[str, str]) -> None:
    """Save the form as a new policy file. Blocks; raises UsageError with all invalid fields, or UnavailableError."""
    if not line(sent["name"]):
        raise field_error("name", translatable("Enter a name."))
    path = home.policies / f"{clean(line(sent['name']))}{SUFFIX}"
    data = _form_to_toml(sent).encode()
    try:
        parse_policy(data, path.name)
    except InvalidPolicyError as error:
        refusals = [refusal_of(fault.error, (fault.setting,)) for fault in error.faults]
        raise FieldError("; ".join(map(str, error.faults)), *refusals) from error
    try:
        home.policies.mkdir(mode=0o700, exist_ok=True)
        durable.create(path, data, 0o600)
    except FileExistsError:
        raise UsageError(
            f"policy {path.name.removesuffix(SUFFIX)} already exists: choose another name", ErrorId.NAME_TAKEN
        ) from None
    except OSError as error:
        raise UnavailableError(f"cannot write {path}: {reason(error)}") from error


def policy_names(home: Home) -> list[str]:
    """Return the names of the policy files."""
    return sorted(path.name.removesuffix(SUFFIX) for path in home.policies.glob(f"*{SUFFIX}"))


def policy_path(home: Home, name: str) -> Path:
    """Return the path of an existing policy file. A name cannot escape the policies directory."""
    path = home.policies / f"{name}{SUFFIX}"
    if path not in _policy_files(home):
        raise CheckFailedError("there is no such policy: reload the page")
    return path


@router.post("", dependencies=[needs(Scope.OPERATE), logs("create")])
async def create(ask: DaemonClientDep, sent: Form) -> Response:
    """Create a policy."""
    await ask.run_in_thread(save_policy, sent)
    return see_other(f"/policies#{quote(clean(line(sent['name'])))}")


@router.post("/remove", dependencies=[needs(Scope.OPERATE), logs("remove")])
async def remove(ask: DaemonClientDep, sent: Form) -> Response:
    """Remove a policy file. Sessions that used it keep a copy in their records."""
    durable.remove(await ask.run_in_thread(policy_path, sent["name"]))
    return see_other("/policies")


@router.get("/{name}", dependencies=[logs("fetch")])
async def fetch(ask: DaemonClientDep, name: str) -> Response:
    """Download a policy file."""
    path = await ask.run_in_thread(policy_path, name.removesuffix(SUFFIX))
    headers = download_headers(path.name)
    return Response(path.read_bytes(), media_type="text/plain; charset=utf-8", headers=headers)
