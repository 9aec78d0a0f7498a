"""Policy enforcement on a shared desktop: rights, one-time grants, admission and violations that end the session."""

import json
from dataclasses import replace
from pathlib import Path
from typing import Any, cast

import pytest
import trio

from consensus.ids import Millis, NodeId
from node.sharing.clipboards.clipboard import Clipboard
from node.sharing.host.desktop import SharedDesktop
from node.sharing.input.injector import InputInjector
from node.sharing.policies.policy import UNRESTRICTED, PolicyViolationError
from node.sharing.protocol import SharingMessageKind
from pipeline.proofs.manifest import consent
from pipeline.proofs.policy import Policy, policy_digest
from pipeline.proofs.rights import Right
from tests.node.sharing.desktop_harness import KEYS, NETWORK, OPENING, DesktopHarness, FakeGuest, desktop_harness
from tests.node.sharing.transfer_harness import transfer_harness

pytestmark = pytest.mark.usefixtures("short_transfer_delays")


def apply_policy(stage: DesktopHarness, policy: Policy, *, named: Policy | None = None) -> list[str]:
    """Apply `policy` to the desktop and return the list that collects violations.

    The opening record names `named` if it is given, otherwise `policy`.
    """
    broken = list[str]()
    opening = replace(OPENING, policy=policy_digest(named or policy, NETWORK))

    def audit(kind: str, **fields: Any) -> None:
        stage.trail.append((kind, fields))

    stage.desk = SharedDesktop(
        opening,
        stage.devices,
        cast(InputInjector, stage.devices),
        cast(Clipboard, stage.devices),
        15,
        lambda: Millis(stage.now),
        audit,
        stage.participants,
        policy,
        b"signed",
        lambda reason, detail: broken.append(reason),
    )
    return broken


def focus(application: str) -> bytes:
    return b'{"class":"%s","k":"focus","pid":1,"t":1}\n' % application.encode()


async def test_owner_can_allow_only_rights_in_the_policy() -> None:
    async with desktop_harness() as stage:
        apply_policy(stage, replace(UNRESTRICTED, rights=("mouse", "paste"), begin=("mouse",)))
        assert stage.desk.allowed == {"mouse"}
        with pytest.raises(PolicyViolationError, match="never allows keyboard"):
            stage.desk.allow("keyboard")
        stage.desk.allow("keyboard", yes=False)
        stage.desk.allow("paste")
        assert stage.desk.allowed == {"mouse", "paste"}


async def test_one_time_right_ends_on_first_use_or_when_last_guest_leaves() -> None:
    async with desktop_harness() as stage:
        guest = stage.connect(KEYS[0])
        await guest.join(stage.desk.invite(1_000)[0])
        stage.desk.allow("paste", once=True)
        stage.desk.allow("keyboard", once=True)
        stage.desk.allow("mouse")
        for text in (b"one", b"two"):
            await guest.send(SharingMessageKind.PASTE, text)
        while "paste" in stage.desk.allowed:
            await trio.sleep(0.001)
        # The second paste is a loss if it was queued behind the first, and a request if it came after the right ended.
        assert [line for line in stage.trail if line[0] not in {"input_lost", "ask"}][-3:] == [
            ("allow", {"right": "mouse"}),
            ("paste", {"node": KEYS[0].public.hex(), "characters": 3}),
            ("deny", {"right": "paste", "spent": True}),
        ]
        await guest.stream.aclose()
        while "keyboard" in stage.desk.allowed:
            await trio.sleep(0.001)
        assert (stage.devices.done, stage.desk.allowed) == (["one"], {"mouse"})


async def test_denied_paste_becomes_a_request_if_policy_permits_it() -> None:
    async with desktop_harness() as stage:
        for keys, right in zip(KEYS, ("paste", "copy"), strict=False):
            apply_policy(stage, replace(UNRESTRICTED, rights=(right,)))
            guest = stage.connect(keys)
            await join_with_policy(guest, stage.desk.invite(1_000)[0], stage)
            stage.trail.clear()
            await guest.send(SharingMessageKind.PASTE, b"text")
            await guest.send(SharingMessageKind.ASK, b"copy")
            await guest.stream.aclose()
            while stage.trail[-1:] != [("left", {"node": keys.public.hex()})]:
                await trio.sleep(0.001)
            assert [fields["right"] for kind, fields in stage.trail if kind == "ask"] == [right]
        assert not stage.devices.done


async def test_unlisted_guest_does_not_consume_invitation() -> None:
    async with desktop_harness() as stage:
        apply_policy(stage, replace(UNRESTRICTED, guests=(NodeId(KEYS[0].public),)))
        secret, _ = stage.desk.invite(1_000)
        assert "is not listed" in await stage.connect(KEYS[1]).refused(secret)
        assert (await join_with_policy(stage.connect(KEYS[0]), secret, stage))["watches"] is False


async def join_with_policy(guest: FakeGuest, secret: bytes, stage: DesktopHarness) -> Any:
    """Perform the handshake like `FakeGuest.join`, but consent to the desktop's current policy."""
    await guest.send(SharingMessageKind.HELLO, secret)
    assert json.loads(await guest.expect(SharingMessageKind.TERMS))["signed"] == b"signed".hex()
    of = stage.desk.opening
    message = consent(of.session, of.policy, of.started)
    await guest.send(SharingMessageKind.CONSENT, guest.keys.sign("consent", NETWORK, message))
    return json.loads(await guest.expect(SharingMessageKind.WELCOME))


async def test_visit_time_limit_also_applies_after_reconnect(
    at_once: None, autojump_clock: trio.testing.MockClock
) -> None:
    async with desktop_harness() as stage:
        apply_policy(stage, replace(UNRESTRICTED, visit_s=60))
        secret, _ = stage.desk.invite(1_000)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(stage.desk.enforce_time_limits)
            guest = stage.connect(KEYS[0])
            await join_with_policy(guest, secret, stage)
            stage.now += 59_999
            await trio.sleep(3)
            assert len(stage.desk.guests) == 1
            stage.now += 1
            assert "ends after 1:00" in (await guest.expect(SharingMessageKind.NO)).decode()
            assert "ends after 1:00" in await stage.connect(KEYS[0]).refused(secret)
            nursery.cancel_scope.cancel()


async def test_forbidden_application_ends_session_if_a_guest_is_present() -> None:
    async with desktop_harness() as stage:
        broken = apply_policy(stage, replace(UNRESTRICTED, applications=("firefox",), ends=True))
        stage.desk.process_audit(focus("Firefox"))
        guest = stage.connect(KEYS[0])
        await join_with_policy(guest, stage.desk.invite(1_000)[0], stage)
        assert not broken
        stage.desk.process_audit(focus("firefox") + focus("Chat"))
        assert broken == ["another application came to the front, which the session's policy does not allow"]
        broken = apply_policy(stage, replace(UNRESTRICTED, applications=("firefox",)))  # this policy only covers it
        await join_with_policy(stage.connect(KEYS[1]), stage.desk.invite(1_000)[0], stage)
        stage.desk.process_audit(focus("Chat"))
        assert not broken


async def test_guests_are_refused_if_policy_differs_from_anchored_one() -> None:
    async with desktop_harness() as stage:
        broken = apply_policy(stage, UNRESTRICTED, named=replace(UNRESTRICTED, rights=()))
        assert "differs from the one" in await stage.connect(KEYS[0]).refused(stage.desk.invite(1_000)[0])
        assert broken == ["the policy at work is not the one that the session was opened under"]


async def test_file_transfers_are_filtered_by_policy(tmp_path: Path) -> None:
    policy = replace(UNRESTRICTED, no_files=("*.exe",), file_bytes=100)
    (tmp_path / "b.exe").touch()
    (tmp_path / "large").write_bytes(bytes(101))
    async with transfer_harness(tmp_path, Right.UPLOAD, Right.DOWNLOAD) as one:
        one.stage.desk.grants.policy = policy
        assert (await one.upload("a.txt", b"a"))["name"] == "a.txt"
        for name, body in (("A.EXE", b"a"), ("more.txt", bytes(101))):
            await one.upload(name, body)
        for name in ("b.exe", "large"):
            await one.request(f"GET files/{name}")
        trail = await one.trail(5)
        assert [kind for kind, _ in trail] == ["upload"] + 4 * ["refused"]
        assert all("the policy of this desktop" in fields["reason"] for _, fields in trail[1:])
    assert {path.name for path in tmp_path.iterdir()} == {"a.txt", "b.exe", "large"}
