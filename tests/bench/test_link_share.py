"""The arithmetic of the desktop benchmarks, and their choice of products."""

import random
from dataclasses import replace
from types import SimpleNamespace

import pytest
import trio

from tests.bench import session
from tests.bench.link_share import Visit, choose_products, median_error, summarise
from tests.bench.remotes import NOTHING, Seen


def test_error_spans_the_ranks_of_the_confidence_interval():
    samples = [*range(1, 101)]
    random.Random(0).shuffle(samples)
    assert median_error(samples) == (61 - 40) / 2  # the binomial tables' ranks for 100 samples
    assert median_error([7]) == 0


def test_keys_of_all_rounds_are_pooled():
    visits = [Visit("wasm", 3, 2, [400.0] * 20, 10, 100), Visit("wasm", 5, 4, [500.0] * 18 + [900.0], 8, 120)]
    row = summarise("Lucid", "scrolling", visits, bursts=1, added_ms=300, echo_ms=316.2)
    assert (row.product, row.reachable_s, row.first_picture_s) == ("Lucid (wasm)", 4, 3)
    assert (row.key_ms, row.key_beyond_ms, row.key_worst_ms, row.keys_seen) == (400, 84, 900, 19)


def test_round_without_keys_does_not_lower_a_session_median():
    seen = session.Row("xpra", "+300 ms", "video", 2.0, 500, 700, 20, 10.0, 400.0, 30.0, "1280x720", 30.0)
    lost = replace(seen, key_ms=0, key_worst_ms=0, keys_seen=0, pictures_s=0.0, cpu=10.0, frame_cpu_ms=None)
    other = replace(seen, product="xrdp")
    assert session.merge_rounds([seen, other, other, lost]) == [
        replace(seen, keys_seen=0, pictures_s=5.0, cpu=20.0),
        other,
    ]


def test_products_are_chosen_by_their_exact_names():
    assert [product.name for product in choose_products(["0.5.0-one", "Lucid"])] == ["0.5.0, one circuit", "Lucid"]
    with pytest.raises(SystemExit, match=r"there is no product 0\.5: choose from lucid, "):
        choose_products(["0.5"])


@pytest.mark.parametrize("earlier", [0, 15, 20])
async def test_letter_of_an_earlier_burst_answers_no_key(earlier, monkeypatch, autojump_clock):
    monkeypatch.setattr(session, "time", SimpleNamespace(monotonic=trio.current_time))
    seen = [Seen(0, earlier, 0)]

    async def show(letter, delay_s):
        await trio.sleep(delay_s)
        seen.append(Seen(trio.current_time(), letter, 0))

    async with trio.open_nursery() as nursery:

        async def press(letter):
            nursery.start_soon(show, session.KEYS.index(letter) + 1, 0.5)

        nursery.start_soon(show, NOTHING[0], 0.1)
        nursery.start_soon(show, earlier, 0.2)
        took = await session.type_keys(SimpleNamespace(seen=seen, press=press), random.Random(0))
    assert took == pytest.approx([500] * 20)
