"""The viewer holds the guest's file in bounded memory, and cuts it only before keyframes."""

import json
import subprocess
from typing import Any

import pytest

from tests.page.build import NODE
from tests.viewer.build import bundle

pytestmark = pytest.mark.component
PRELUDE = """
const file = new module.VisitFile(), header = new Uint8Array(7), content = new Uint8Array(1e6)
const add = (count, every) =>
  Array.from({length: count}, (_, at) => file.add({header, content, startsWithKeyframe: at % every === 0}))
const save = isFinal => { const {part, content} = file.save(isFinal); return [part, content.size, file.size] }
"""


def evaluate(expression: str) -> Any:
    """Evaluate an expression in which `add(COUNT, EVERY)` adds blocks of 1 MB, and `save` reports part and sizes."""
    module = bundle("visit/visit-file.ts", "--format=iife", "--global-name=module")
    script = f"(() => {{{module}{PRELUDE}console.log(JSON.stringify({expression}))}})()"
    return json.loads(subprocess.run([NODE], input=script, check=True, capture_output=True, text=True).stdout)


def test_small_file_is_saved_whole_each_time() -> None:
    saved = evaluate("[(add(3, 2), save(false)), (add(1, 1), save(false))]")
    assert saved == [[1, 3_000_007, 3_000_000], [1, 4_000_007, 4_000_000]]


def test_full_part_is_cut_before_its_last_keyframe_and_freed_once_confirmed() -> None:
    saved = evaluate("(add(65, 10), [save(false), (add(3, 1), file.confirmSaved(), save(true))])")
    assert saved == [[1, 60_000_007, 65_000_000], [2, 8_000_007, 8_000_000]]


def test_part_whose_download_was_cancelled_is_in_the_next_one() -> None:
    saved = evaluate("(add(65, 10), save(false), add(3, 1), [save(false), save(true), file.isUnconfirmed])")
    assert saved == [[1, 67_000_007, 68_000_000], [1, 68_000_007, 68_000_000], False]


@pytest.mark.parametrize(("added", "left"), [(130, 135_000_000), (200, 190_000_000)])
def test_confirming_frees_nothing_unsaved_after_blocks_were_dropped(added: int, left: int) -> None:
    assert evaluate(f"(add(65, 10), save(false), add({added}, 10), file.confirmSaved(), file.size)") == left


def test_oldest_blocks_are_dropped_up_to_a_keyframe_past_the_limit() -> None:
    assert evaluate("[add(193, 10).indexOf(true), file.size]") == [192, 183_000_000]


def test_blocks_are_refused_until_a_keyframe_if_none_is_left() -> None:
    assert evaluate("[(add(200, 1000), file.size), (add(2, 2), file.size)]") == [0, 2_000_000]
