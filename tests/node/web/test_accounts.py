"""Authentication: single-use TOTP codes (RFC 6238), single-use links, and logins that end with their account."""

import base64
from pathlib import Path

import pytest

from node.exits import CheckFailedError, UsageError
from node.wallet.sign_in_factors import MEMORY_BYTES, OPS, code_at
from node.web.accounts import LINK_S, LOGIN_S, ROLES, Accounts, Scope

NOON = 1_000_000_020.0


class Clock:
    now = NOON

    def __call__(self) -> float:
        return self.now


@pytest.fixture
def clock() -> Clock:
    return Clock()


@pytest.fixture
def accounts(tmp_path: Path, clock: Clock) -> Accounts:
    return Accounts(tmp_path / "web", clock)


@pytest.mark.parametrize(
    ("at", "code"),
    [(59, "287082"), (1111111109, "081804"), (1111111111, "050471"), (1234567890, "005924"), (20000000000, "353130")],
)
def test_totp_codes_match_the_rfc_vectors(at: int, code: str) -> None:
    assert code_at(base64.b32encode(b"12345678901234567890").decode(), at // 30) == code


def test_passphrase_hash_uses_three_passes_over_64_mib(
    accounts: Accounts, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.wallet.sign_in_factors.OPS", OPS)
    monkeypatch.setattr("node.wallet.sign_in_factors.MEMORY_BYTES", MEMORY_BYTES)
    accounts.add("ann", "auditor", b"correct horse")
    assert "$argon2id$v=19$m=65536,t=3,p=1$" in (tmp_path / "web" / "accounts" / "ann").read_text()


def test_sign_in_requires_passphrase_and_unused_totp_code(accounts: Accounts, clock: Clock) -> None:
    secret = accounts.add("Ann", "auditor", b"correct horse")
    step = int(NOON) // 30
    login = accounts.sign_in(" ANN ", b"correct horse", code_at(secret, step))
    who = accounts.visitor(login)
    assert who is not None
    assert (who.name, who.scopes) == ("ann", ROLES["auditor"])
    for phrase, code in (
        (b"correct horse", code_at(secret, step)),  # used
        (b"wrong horse", code_at(secret, step + 1)),
        (b"correct horse", code_at(secret, step + 2)),  # too far in the future
        (b"correct horse", ""),
    ):
        with pytest.raises(CheckFailedError, match="wrong name, passphrase or TOTP code"):
            accounts.sign_in("ann", phrase, code)
    for nobody in ("bob", "", "../accounts/ann", "ann\0"):
        with pytest.raises(CheckFailedError, match="wrong name, passphrase or TOTP code"):
            accounts.sign_in(nobody, b"correct horse", code_at(secret, step + 1))
    accounts.confirm(who, code_at(secret, step + 1))
    with pytest.raises(CheckFailedError, match="was already used"):
        accounts.confirm(who, code_at(secret, step + 1))
    clock.now += LOGIN_S
    assert accounts.visitor(login) is None


def test_login_ends_with_its_account_even_if_the_name_is_reused(accounts: Accounts) -> None:
    secret = accounts.add("ann", "operator", b"correct horse")
    login = accounts.sign_in("ann", b"correct horse", code_at(secret, int(NOON) // 30))
    with pytest.raises(UsageError, match="already"):
        accounts.add("ann", "observer", b"correct horse")
    accounts.remove("ann")
    assert accounts.visitor(login) is None
    accounts.add("ann", "operator", b"another horse")
    assert accounts.visitor(login) is None
    assert accounts.all() == [{"name": "ann", "role": "operator"}]


def test_sign_in_link_works_once_and_expires_after_15_minutes(accounts: Accounts, clock: Clock) -> None:
    used, late = accounts.create_link("observer"), accounts.create_link("operator")
    login = accounts.redeem_link(used)
    who = accounts.visitor(login)
    assert who is not None
    assert who.scopes == {Scope.READ_SESSIONS}
    with pytest.raises(CheckFailedError, match="and therefore an account"):
        accounts.confirm(who, "000000")
    clock.now += LINK_S
    for link in (used, late, "", "../logins/x"):
        with pytest.raises(CheckFailedError, match="was already used"):
            accounts.redeem_link(link)
    accounts.sign_out(login)
    assert accounts.visitor(login) is None


def test_token_works_until_revoked_and_is_not_stored_in_plaintext(accounts: Accounts, tmp_path: Path) -> None:
    token = accounts.issue_token("grafana", frozenset({Scope.READ_SESSIONS}))
    who = accounts.program(token)
    assert who is not None
    assert (who.name, who.scopes, who.csrf) == ("grafana", {Scope.READ_SESSIONS}, "")
    assert accounts.visitor(token) is None
    with pytest.raises(UsageError, match="already"):
        accounts.issue_token("grafana", frozenset())
    files = [path for path in tmp_path.rglob("*") if path.is_file()]
    assert len(files) == 1
    assert token not in files[0].name + files[0].read_text()
    accounts.revoke("grafana")
    assert accounts.program(token) is None
    assert accounts.tokens() == []


@pytest.mark.parametrize("name", ["", "a b", "../x", "-x", "é", "a" * 33])
def test_account_name_must_be_a_safe_file_name(accounts: Accounts, name: str) -> None:
    for make in (lambda: accounts.add(name, "observer", b"correct horse"), lambda: accounts.remove(name)):
        with pytest.raises(UsageError, match="is not a valid name"):
            make()


def test_proof_link_opens_only_its_session_for_a_week(tmp_path: Path) -> None:
    early, last, late = (Accounts(tmp_path, lambda at=at: at) for at in (0, 7 * 86_400 - 1, 7 * 86_400))
    link = early.link_proof("ab")
    early.unlink_proof("cd")
    assert (last.session_of_link(link), last.visitor(link), last.program(link)) == ("ab", None, None)
    with pytest.raises(CheckFailedError, match="over a week old"):
        late.session_of_link(link)
