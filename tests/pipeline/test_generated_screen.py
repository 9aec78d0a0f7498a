"""The test card that needs no display, and when the demonstration chooses it."""

import pytest

from node.exits import UsageError
from node.network_spec.network_file import Carrier
from node.testbed.demo import plan_demonstration
from pipeline.sources import testcard
from pipeline.sources.messages import GENERATED_DISPLAY


def test_card_shows_the_time_and_moves(monkeypatch):
    monkeypatch.setattr(testcard, "wall_ms", lambda: 1_800_000_000_123)
    screen = testcard.GeneratedScreen()
    first, second = (screen.grab(screen.area(), whole=False).pixels for _ in range(2))
    assert testcard.read_clock(first[..., 1].tobytes(), *testcard.SIZE) == 1_800_000_000_123
    assert (first[200:400] != second[200:400]).any()


@pytest.mark.parametrize(
    ("programs", "transport", "carrier", "display", "replaced"),
    [
        ("tor tor-gencert Xvfb", None, Carrier.TOR, None, ""),
        ("tor tor-gencert", None, Carrier.TOR, GENERATED_DISPLAY, "Without Xvfb"),
        ("Xvfb", None, Carrier.LOOPBACK, None, "Without tor"),
        ("Xvfb", "loopback", Carrier.LOOPBACK, None, ""),
        ("Xvfb", "tor", Carrier.TOR, None, ""),
    ],
)
def test_only_what_is_missing_is_replaced(programs, transport, carrier, display, replaced, tmp_path, monkeypatch):
    for name in programs.split():
        (tmp_path / name).touch(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.delenv("LUCID_RECORD", raising=False)
    plan = plan_demonstration(transport)
    assert (plan.carrier, plan.display, plan.notice.partition(",")[0]) == (carrier, display, replaced)


def test_screen_that_was_asked_for_is_never_replaced(monkeypatch):
    monkeypatch.setenv("LUCID_RECORD", "screen")
    for name in ("DISPLAY", "WAYLAND_DISPLAY"):
        monkeypatch.delenv(name, raising=False)
    with pytest.raises(UsageError, match="needs a display"):
        plan_demonstration(None)
