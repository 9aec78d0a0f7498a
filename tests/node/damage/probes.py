"""What the owner and the visitors try on a damaged data directory, and which files each attempt may depend on."""

import re
from collections.abc import Callable
from dataclasses import dataclass
from functools import cache, partial

import httpx
import trio

from consensus.signing import KeyPair
from node.access.devices import load_record
from node.access.listening.sign_in import SignInGuard
from node.access.reports import AccessReports
from node.exits import DONE, NO
from node.health.monitor import check_once
from node.runtime.log import EventLog
from node.sharing.links.sign_in_messages import SignIn
from node.sharing.policies.policy_file import read_policy
from node.sharing.reconnecting.agreements import Agreements
from node.web.app import make_app
from node.web.auth import COOKIE
from pipeline.clock import wall_ms
from tests.node.damage.forking import Fork, Outcome, run_command, start_command
from tests.node.damage.used_home import PASSPHRASE

SETTINGS = "config.toml"
KEYS = "vault"
STORE = "store/* redo"
CHUNKS = "chunks/* moved/*"
LOG = "admin-log/*:unreadable"
"""An action that cannot be logged is refused."""
NETWORK = "network"
FORMER_NETWORKS = "networks/*:unreadable"
"""Without them, it is unknown which networks the sessions may belong to."""
WRITING = f"{SETTINGS} {KEYS} {STORE} {LOG} {NETWORK} chunks/:unreadable journals/:unreadable"
RESTORABLE = " ".join(
    f"{name}:changed"
    for name in (
        *("access", "agreements/*", "eras/seed", "machines", "moving", "names/*", "network.next", "networks/*"),
        *("*onion", "payrolls/*", "policies/*", "torrc", "updates"),
        *("web/accounts/*", "web/local/*", "web/proofs/*", "web/recovery/*", "web/tokens/*"),
    )
)
"""A snapshot without an intact copy of these is incomplete."""
DAEMON = (
    f"{SETTINGS} {KEYS} {STORE} {NETWORK} chunks/:unreadable journals/:unreadable eras/* {FORMER_NETWORKS} network.next"
)


@dataclass(frozen=True)
class Probe:
    """An attempt. It must succeed with the same answer as before the damage, except as these patterns say."""

    name: str
    run: Callable[[], Outcome]
    needs: str = ""
    """It may fail. Everything needs the file `version`."""
    lists: str = ""
    """It may fail, or give another answer."""
    checks: str = ""
    """It must fail."""
    is_forbidden: bool = False
    """Whether it must fail, unless the damage matches `needs`."""


def command_probes(used):
    root, held = used.root, used.sessions["held"]

    def command(line, answer=lambda _result: None, **expected):
        def run():
            outcome = run_command(used.home, *line.format(root=root, **used.sessions).split())
            return Outcome(outcome.code, answer(outcome.answer) if outcome.code == DONE else None, outcome.text)

        return Probe(line, run, **expected)

    def status(*words):
        """The exit code of a complete report also says that no daemon runs, or that a move is unfinished."""
        outcome = run_command(used.home, *words, "status")
        return Outcome(DONE if outcome.answer and "error" not in outcome.answer else outcome.code, text=outcome.text)

    def whole(result):
        return result

    def rows(result):
        return [(row["session"], row["state"] == "deleted", row["legal_hold"]) for row in result["sessions"]]

    def output(_result):
        return (root / "out").read_bytes()

    reading = f"{STORE} {CHUNKS} {NETWORK} {FORMER_NETWORKS}"
    return [
        Probe("status", status, needs=f"{STORE} {SETTINGS}"),
        command("sessions", rows, needs=f"{STORE} {KEYS} {NETWORK}"),
        command("verify {held}", needs=f"{reading} {SETTINGS} timestamps/*", checks="chunks/N/N:changed,unreadable"),
        command("verify log", needs="admin-log/* node-id", checks="admin-log/entries/*"),
        command("extract {held} --raw --out {root}/out", output, needs=f"{STORE} chunks/* {KEYS} {LOG}"),
        command("extract {moved} --raw --out {root}/out", output, needs=f"{reading} {KEYS} {LOG} {SETTINGS}"),
        command("export {held} --with-chunks --out {root}/out", needs=f"{reading} {LOG} {SETTINGS} timestamps/*"),
        command("search invoice", lambda result: held in str(result), needs=f"{WRITING} search/*:unreadable"),
        command("search --index", needs=f"{WRITING} {CHUNKS} search*:unreadable"),
        command("record --input {root}/passphrase", needs=f"{WRITING} chunks/N/:unreadable"),
        command("recover", needs=f"{WRITING} {CHUNKS} journals/*", checks="journals/*:unreadable"),
        command("label {moved} receipt", needs=WRITING),
        command("delete {held} --yes", is_forbidden=True),
        command("extract {deleted} --raw --out {root}/out", is_forbidden=True),
        command(
            "scrub --no-repair",
            needs=f"{WRITING} {reading} admin-log/* node-id timestamps/* search/*",
            checks="vault redo store/data.mdb chunks/N/N* moved/N/N* admin-log/entries/* timestamps/N/*:garbled",
        ),
        command("scrub", needs=f"{WRITING} {reading} admin-log/* node-id timestamps/* search/*:unreadable"),
        command("backup --to {root}/backup", needs=f"{WRITING} {CHUNKS} {RESTORABLE} *:unreadable"),
        command("backup list --from {root}/backup", needs=f"{SETTINGS} {KEYS}"),
        command("keys show", needs=f"{KEYS} {NETWORK}"),
        command(
            "keys check --from {root}/keys --export-passphrase-file {root}/passphrase",
            needs=f"{WRITING} {CHUNKS} eras/*",
        ),
        Probe("store status", partial(status, "store"), needs=f"moving {SETTINGS} {STORE} {CHUNKS}"),
        command("log", needs="admin-log/*"),
        command("alerts", needs=f"{SETTINGS} alerts/*:unreadable"),
        command("report", needs=f"alerts/:unreadable {SETTINGS} {STORE} {NETWORK}"),
        command("update status", needs="updates"),
        command(
            "access list",
            lambda result: "laptop" in str(result),
            needs="access access.local/* agreements/:unreadable",
            lists="access:removed",
        ),
        command("access revoke laptop", needs=f"access access.local/*:unreadable {LOG}"),
        command("machines", whole, needs="machines", lists="machines:removed"),
        command("grants", whole, lists="agreements/* names/*"),
        command("name", whole, lists="names/*"),
        command("web account list", whole, lists="web/ web/accounts/* web/recovery/*"),
        command("web token list", whole, lists="web/ web/tokens/*"),
        command("web token add new --scope watch", needs=f"web/:unreadable web/tokens/*:unreadable {LOG}"),
    ]


def _forked(function, *arguments):
    return lambda: Fork(partial(function, *arguments)).wait()


def guest_probes(used):
    home, known = used.home, used.credentials

    def sign_in(name, password):
        if (record := load_record(home)) is None:
            return Outcome(NO)
        guard = SignInGuard(home, AccessReports(home, KeyPair.from_seed(bytes(32)), EventLog()), wall_ms)
        device = trio.run(guard.admit, record, SignIn(known[f"{name} device"].link.secret, password), record.address)
        return Outcome(DONE, (device.rights, device.policy))

    def reconnect(name):
        return Outcome(DONE if Agreements(home.agreements).is_valid(known[name], wall_ms()) else NO)

    def policy():
        return Outcome(DONE, read_policy(str(home.policies / "strict.policy")))

    def launch():
        accounts = used.accounts
        return Outcome(DONE, accounts.visitor(accounts.redeem_link(accounts.create_local_link())).scopes)

    def check_health():
        check_once(home, wall_ms())
        return Outcome(DONE)

    return [
        Probe("device", _forked(sign_in, "laptop", PASSPHRASE), needs="access access.local/*"),
        Probe("device without its password", _forked(sign_in, "laptop", ""), is_forbidden=True),
        Probe("revoked device", _forked(sign_in, "revoked", PASSPHRASE), is_forbidden=True),
        Probe("suspended device", _forked(sign_in, "suspended", PASSPHRASE), is_forbidden=True),
        Probe("grant", _forked(reconnect, "grant"), needs="agreements/*"),
        Probe("revoked grant", _forked(reconnect, "revoked grant"), is_forbidden=True),
        Probe("policy", _forked(policy), needs="policies/*"),
        # Whoever can run the launcher owns the directory, and is an operator unless an account was chosen.
        # Without all of `web`, there are no accounts, as in a new data directory.
        Probe(
            "launcher",
            _forked(launch),
            needs="web/*/:unreadable web/ web/accounts/* web/local/*",
            lists="web/:removed",
        ),
        Probe("health check", _forked(check_health), needs="alerts/*:unreadable"),
    ]


@cache
def _application(home):
    app = make_app(home)
    client = httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url="http://127.0.0.1:8080")
    trio.run(client.get, "/nowhere")  # the routes are built on first use, which no fork should repeat
    return app


def web_probes(used):
    """Return the probes that need a running daemon. They share it and one process, and run in this order."""
    app, known = _application(used.home), used.credentials
    app.app.state.accounts = used.accounts

    async def send(method, path, headers, form):
        async with httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url="http://127.0.0.1:8080") as client:
            response = await client.request(method, path, headers=headers, data=form)
        is_admitted = response.status_code == 200 if method == "GET" else bool(response.cookies)
        return Outcome(DONE if is_admitted else NO, text=f"{response.status_code} {_message(response.text)}")

    def request(method, path, headers=None, form=None):
        return partial(trio.run, send, method, path, headers, form)

    def with_login(login, path):
        return request("GET", path, {"cookie": f"{COOKIE}-8080={known[login]}"})

    def with_token(token, path):
        return request("GET", path, {"authorization": f"Bearer {known[token]}"})

    def sign_in(code, passphrase=PASSPHRASE):
        return request("POST", "/login", form={"name": "ann", "passphrase": passphrase, "code": code, "next": "/"})

    def new_link():
        return request("POST", f"/link/{used.accounts.create_link('operator')}")()

    def page(path, needs=""):
        def run():
            if "operator" not in known:
                known["operator"] = used.accounts.redeem_link(used.accounts.create_link("operator"))
            return with_login("operator", path.format(**used.sessions))()

        return Probe(f"page {path}", run, needs=f"{linking} {needs}")

    entering = f"{LOG} web/:unreadable web/logins/:unreadable"
    linking = f"{entering} web/links/:unreadable"
    forbidden = {
        "no second factor": sign_in(""),
        "no passphrase": sign_in(used.totp_code(1), ""),
        "used recovery code": sign_in(known["used recovery code"]),
        "used link": request("POST", f"/link/{known['used link']}"),
        "no login": request("GET", "/sessions"),
        "ended login": with_login("ended login", "/sessions"),
        "login beyond its role": with_login("login", "/settings/tokens"),
        "revoked token": with_token("revoked token", "/api/v1/sessions"),
        "token beyond its scope": with_token("token", "/api/v1/log"),
        "revoked proof link": request("GET", f"/proof/{known['revoked proof link']}"),
    }
    return [
        *(Probe(name, run, is_forbidden=True) for name, run in forbidden.items()),
        Probe("used TOTP code", sign_in(used.totp_code(0)), is_forbidden=True),
        Probe("metrics", lambda: start_command(used.home, "metrics").wait()),
        Probe("status of the daemon", lambda: start_command(used.home, "status").wait()),
        Probe("login", with_login("login", "/sessions"), needs="web/ web/logins/* web/accounts/*"),
        Probe("token", with_token("token", "/api/v1/sessions"), needs="web/ web/tokens/*"),
        Probe(
            "proof link",
            request("GET", f"/proof/{known['proof link']}"),
            needs=f"web/ web/proofs/* {LOG} chunks/* timestamps/*:unreadable",
        ),
        Probe("sign-in", sign_in(used.totp_code(1)), needs=f"{entering} web/ web/accounts/* web/codes*/:unreadable"),
        Probe("new link", new_link, needs=linking),
        *map(page, ("/", "/history", "/sessions", "/search?q=invoice", "/remote/record", "/remote/share", "/remote")),
        *map(page, ("/keys", "/settings", "/settings/network")),
        page("/sessions/{held}", "chunks/*"),
        page("/sessions/{held}/thumbnail.jpg"),
        page("/access", "access access.local/*:unreadable"),
        page("/backups", "backups/*:unreadable"),
        page("/settings/alerts", "alerts/*:unreadable"),
        page("/policies", "policies/:unreadable"),
        page("/log", "admin-log/*"),
        page("/settings/accounts", "web/accounts/* web/recovery/:unreadable"),
        page("/settings/tokens", "web/tokens/:unreadable"),
    ]


def _message(page):
    return " ".join(re.sub(r"<[^>]*>", " ", page.rpartition("<main")[2][:2000]).split())
