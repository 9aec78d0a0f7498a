"""The HTTP requests to one TRON node: pacing, retries, and error messages in the node's own words.

Nothing that leaves this module contains the API key or the URL's path, even if the node repeats them.

Source: java-tron 4.8.0 (LiteFnQueryHttpFilter.java, HttpApiAccessFilter.java, RateLimiterServlet.java); the messages
of TronGrid as its users report them (iexbase/tron-api issue 171, andelf/tronpy issue 148).
"""

import json
import math
import re
import time
from collections.abc import Callable, Sequence
from email.utils import mktime_tz, parsedate_tz
from pathlib import Path
from typing import Any, Final, TypeVar
from urllib.parse import urlsplit

import trio

from node.exits import UnavailableError
from node.tor.http import (
    BLOCKS_TOR,
    HttpClient,
    HttpError,
    HttpResponse,
    ResponseTooLargeError,
    UntrustedCertificateError,
)
from node.tron.node_settings import TronNodeSettings
from node.tron.nodes.pacing import RequestPacer, StillBannedError
from node.tron.responses import BadTronResponseError, as_object, printable

ANSWER_S: Final = 20.0
"""The timeout of one request, without its wait for a turn. Over Tor a response takes seconds."""
PAUSES_S: Final = (0.5, 1.0, 2.0, 4.0)
"""The delays between retries."""
BANS_MAX: Final = 10
"""How many bans one request waits out."""
ANSWER_BYTES_MAX: Final = 32 << 20
DEFAULT_RATE: Final = 10.0
"""The requests per second to a node on another machine, unless the user sets a rate or the node demands a lower one."""
KEY_HEADER: Final = "TRON-PRO-API-KEY"
JSONRPC: Final = "jsonrpc"
_HEADERS: Final = {"accept": "*/*", "content-type": "application/json", "user-agent": ""}
_DISTINCTIVE: Final = 16
"""The length from which a secret cannot occur in a response by chance."""
_TOO_FAST: Final = re.compile(
    r"(?i)allowed_rps|frequency|rate.?limit|request rate|too many requests|too quickly|lack of computing resources"
)
_BAN_S: Final = re.compile(r"(?i)suspended for (\d{1,6}) ?s")
_ALLOWED: Final = re.compile(r"(?i)(?:allowed_rps\(|frequency limit\(|frequency is )([1-9]\d{0,5})")
_CLOSED: Final = {
    "because this node is a lite fullnode": "set node.openHistoryQueryWhenLiteFN = true in java-tron",
    "unavailable due to config": "remove it from node.disabledApi in java-tron, or use another node",
    "does not support constant": "set vm.supportConstant = true in java-tron, or use another node",
}
"""What java-tron says about an API that its configuration has closed, and the fix."""
_PORT_ADVICE: Final = {
    "walletsolidity": "if the node serves this API on another port, as java-tron does, add ,solidity=8091 to its "
    "entry in tron.nodes",
    JSONRPC: "set node.jsonrpc.httpFullNodeEnable = true in java-tron, and add ,jsonrpc=8545 to the node's entry in "
    "tron.nodes",
}
Result = TypeVar("Result")


class ApiClosedError(UnavailableError):
    """A TRON node does not offer an API, so a retry would fail too."""


class QueryTooLargeError(UnavailableError):
    """A TRON node did not complete a query that can be split. `said` is the reason, and `is_slow` marks a timeout."""

    def __init__(self, said: str, *, is_slow: bool) -> None:
        super().__init__(said)
        self.said = said
        self.is_slow = is_slow


class _BannedError(Exception):
    """The node asks for fewer requests. The pacer has the details."""


class TronConnection:
    """Sends requests to one node. `client_for` returns the HTTP client for each of its base URLs."""

    def __init__(
        self, settings: TronNodeSettings, client_for: Callable[[str], HttpClient], directory: Path | None
    ) -> None:
        self.name = settings.name
        self._settings = settings
        self._client_for = client_for
        self._directory = directory
        self._pacer = RequestPacer(settings.rate or (DEFAULT_RATE if settings.needs_tor else math.inf))
        self._secrets = {part for url in settings.urls for part in urlsplit(url).path.split("/") if part}
        self._has_answered = False

    async def ask(
        self, path: str, body: Any, read: Callable[[Any], Result], *, is_urgent: bool = False, can_split: bool = False
    ) -> Result:
        """Send a request and parse the response, with retries. Raises UnavailableError.

        With `can_split`, a timeout, an oversized response or a JSON-RPC error raises QueryTooLargeError at once.
        """
        pauses_s = list(PAUSES_S)
        bans = 0
        while True:
            try:
                async with self._pacer.turn(is_urgent=is_urgent) as started:
                    with trio.fail_after(ANSWER_S):
                        return read(await self._exchange(path, body, started))
            except (_BannedError, StillBannedError) as error:
                bans += 1
                if bans <= BANS_MAX and isinstance(error, _BannedError):
                    continue
                raise UnavailableError(
                    f"the TRON node {self.name} keeps refusing requests ({error}): try again later, or give its entry "
                    "in tron.nodes an API key (key-file=FILE) or a lower rate (rate=N)"
                ) from error
            except trio.TooSlowError as error:
                why = f"no response within {ANSWER_S:g} s"
                if can_split:
                    raise QueryTooLargeError(why, is_slow=True) from error
            except QueryTooLargeError as error:
                if can_split:
                    raise
                why = error.said
            except UntrustedCertificateError as error:
                why = self.quote(f"certificate verify failed: {error}")
            except HttpError as error:
                why = self.quote(str(error))
                if not error.retry:
                    raise UnavailableError(f"cannot use the TRON node {self.name}: {why}") from error
            except BadTronResponseError as error:
                why = f"invalid response: {self.quote(str(error))}"
                self._raise_if_closed(path, why)
            if not pauses_s:
                advice = "try again later" if self._has_answered else "check that it is running, and its URL"
                # The text is that of the system or of tor, and selects only the advice.
                if self._has_answered and path == JSONRPC and "connect" in why.lower():
                    advice = f"try again later, or {_PORT_ADVICE[JSONRPC]}"
                tries = len(PAUSES_S) + 1
                raise UnavailableError(
                    f"the request for {path} to the TRON node {self.name} failed {tries} times ({why}): {advice}"
                )
            await trio.sleep(pauses_s.pop(0))

    async def call(
        self, method: str, params: Sequence[Any], read: Callable[[Any], Result], *, can_split: bool = False
    ) -> Result:
        """Call a JSON-RPC method and parse its result. Raises like `ask`."""

        def unwrap(response: Any) -> Result:
            if error := as_object(response).get("error"):
                code, said = (error.get("code"), error.get("message")) if isinstance(error, dict) else (None, error)
                said = self.quote(str(said or f"error {code}"))
                if code == -32601:
                    raise ApiClosedError(f"the TRON node {self.name} does not offer {method} ({said}): use another")
                raise QueryTooLargeError(said, is_slow=False)
            if "result" not in response:
                raise BadTronResponseError(f"{method} returned neither a result nor an error")
            return read(response["result"])

        body = {"jsonrpc": "2.0", "id": 1, "method": method, "params": list(params)}
        return await self.ask(JSONRPC, body, unwrap, can_split=can_split)

    def quote(self, text: str) -> str:
        """Return a node's words in a form that is safe to show: short, printable and without secrets."""
        for secret in sorted(self._secrets, key=len, reverse=True):
            text = re.sub(rf"(?<![^\W_]){re.escape(secret)}(?![^\W_])", "***", text)
        return printable(text)

    async def _exchange(self, path: str, body: Any, started: float) -> Any:
        """Send one request, and return the JSON document that is not an error message."""
        response = await self._post(path, body)
        document, said = _decode(response.body)
        status = response.status
        if (status != 200 or said) and self._is_ban(response, said):
            ban_s, allowed = _BAN_S.search(said), _ALLOWED.search(said)
            wait_s = _retry_after(response) or (float(ban_s[1]) if ban_s else None)
            why = self._describe(status, said)
            self._pacer.note_ban(started, why, wait_s, float(allowed[1]) if allowed else None)
            raise _BannedError(why)
        self._pacer.note_answer(started)
        is_rpc_error = path == JSONRPC and isinstance(document, dict) and isinstance(document.get("error"), dict)
        if (status == 200 and document is not None and not said) or (is_rpc_error and status in {200, 400, 500}):
            self._has_answered = True
            return document
        if response.is_blocked and "key" not in said.lower():
            raise UnavailableError(f"the TRON node {self.name} {BLOCKS_TOR} ({self.quote(said)}): use another node")
        raise self._error_for(path, status, said or ("" if response.body else "nothing"))

    def _error_for(self, path: str, status: int, said: str) -> Exception:
        """Return the exception for an error response, which tells `ask` whether to retry. Raises ApiClosedError."""
        why = self._describe(status, said)
        self._raise_if_closed(path, why)
        if status == 401 or (status == 403 and "key" in said.lower()):
            return UnavailableError(
                f"the TRON node {self.name} refuses access ({why}): give its entry in tron.nodes a valid API key, "
                "as in URL,key-file=FILE"
            )
        if status in {404, 405}:
            advice = _PORT_ADVICE.get(path.partition("/")[0], "check its URL in tron.nodes")
            return ApiClosedError(f"the TRON node {self.name} does not serve {path} ({why}): {advice}")
        if status in {408, 413, 504, 524}:
            return QueryTooLargeError(why, is_slow=status != 413)
        return BadTronResponseError(why)

    async def _post(self, path: str, body: Any) -> HttpResponse:
        settings = self._settings
        bases = {"walletsolidity": settings.solidity, JSONRPC: settings.jsonrpc}
        base = bases.get(path.partition("/")[0], settings.url)
        headers = dict(_HEADERS)
        if key := settings.read_key(self._directory):  # read each time, so that a new key needs no restart
            self._secrets.add(key)
            headers[KEY_HEADER] = key
        content = json.dumps(body, separators=(",", ":")).encode()
        try:
            response = await self._client_for(base).fetch(
                "POST", f"{base}/{path}", headers, content, max_bytes=ANSWER_BYTES_MAX
            )
        except ResponseTooLargeError as error:
            raise QueryTooLargeError(str(error), is_slow=False) from error
        data = response.body
        # Remove secrets before parsing, because a shortened message could keep a part that `quote` does not recognise.
        for secret in (one.encode() for one in self._secrets if len(one) >= _DISTINCTIVE):
            data = data.replace(secret, b"***").replace(secret.hex().encode(), b"***".hex().encode())
        return response._replace(body=data)

    def _is_ban(self, response: HttpResponse, said: str) -> bool:
        """Return whether an error asks for fewer requests. TronGrid also bans with a bare 403."""
        status = response.status
        if status == 429 or _TOO_FAST.search(said) or (status in {403, 503} and "retry-after" in response.headers):
            return True
        return status == 403 and self._has_answered and "key" not in said.lower()

    def _describe(self, status: int, said: str) -> str:
        return ": ".join(filter(None, ["" if status == 200 else f"HTTP {status}", self.quote(said)])) or "not JSON"

    def _raise_if_closed(self, path: str, why: str) -> None:
        for words, fix in _CLOSED.items():
            if words in why:
                raise ApiClosedError(f"the TRON node {self.name} refuses {path} ({why}): {fix}")


def _decode(data: bytes) -> tuple[Any, str]:
    """Return a response's JSON document, or None, and its error message, if it has or is one."""
    text = data.decode(errors="replace")
    try:
        document = json.loads(text, strict=False)  # strangers choose some strings, such as the names in an account
    except (ValueError, RecursionError):
        return None, " ".join(re.sub(r"<[^<>]*>", " ", text[:1000]).split())
    if not isinstance(document, dict):
        return document, document if isinstance(document, str) else ""
    said = document.get("Error") or document.get("error") or ""
    if not said and document.keys() <= {"message", "code", "statusCode"} and type(document.get("code", 0)) is int:
        said = document.get("message", "")  # a gateway's error; those of java-tron have a named code
    return document, str(said.get("message", said) if isinstance(said, dict) else said)


def _retry_after(response: HttpResponse) -> float | None:
    """Return the seconds that the header Retry-After asks for, as a number or as a date."""
    text = response.headers.get("retry-after", "").strip()
    if re.fullmatch(r"[0-9]{1,9}", text):
        return float(text)
    try:
        until, now = parsedate_tz(text), parsedate_tz(response.headers.get("date", ""))
        return None if until is None else max(0.0, mktime_tz(until) - (time.time() if now is None else mktime_tz(now)))
    except (ValueError, OverflowError):
        return None
