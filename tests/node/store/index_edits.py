"""Random edits of the owner's index."""

from collections.abc import Callable
from typing import Any

from hypothesis import strategies as st

from consensus.ids import Millis, SessionId
from node.store.index import Index

ONE, TWO = SessionId(b"1" * 32), SessionId(b"2" * 32)

Edit = Callable[[Index], bytes | None]
TEXTS = st.text(st.characters(codec="utf-8", categories=("L", "N", "P")), min_size=1, max_size=8)
SESSIONS = st.sampled_from([ONE, TWO])
MOMENTS = st.integers(0, 1 << 52).map(Millis)


def edit(name: str, *arguments: Any) -> Edit:
    return lambda index: getattr(index, name)(*arguments)


EDITS: st.SearchStrategy[Edit] = st.one_of(
    st.builds(edit, st.just("label"), SESSIONS, TEXTS | st.just("")),
    st.builds(edit, st.just("start"), SESSIONS, MOMENTS, st.none() | st.binary(max_size=64)),
    st.builds(edit, st.just("note"), SESSIONS, MOMENTS, TEXTS),
    st.builds(edit, st.just("hold"), SESSIONS, MOMENTS, TEXTS),
    st.builds(edit, st.just("release"), SESSIONS),
)
