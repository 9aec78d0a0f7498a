"""The streams of a portal session, and their arrangement in one recorded picture."""

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import combinations

from pipeline.sources.rectangles import Rect


@dataclass(frozen=True, slots=True)
class PortalStream:
    """A monitor or window that the owner shares."""

    node: int
    """The PipeWire node, which also names the stream in calls to the portal."""
    position: tuple[int, int] | None
    size: tuple[int, int] | None
    """The position and size in the desktop's logical coordinates, if the portal reports them."""
    name: str = ""
    """The name of the monitor's connector, if it is known."""
    rect: Rect | None = None
    """The stream's pixels in the recorded picture, which are never scaled. None until a picture has arrived."""
    id: str = ""
    """The portal's opaque identifier, if it sends one. It stays the same only in a restored session."""

    @property
    def logical(self) -> Rect | None:
        """The rectangle in the desktop's logical coordinates, if it is known."""
        return Rect(0, 0, *self.size).moved(*self.position) if self.position and self.size else None


def arrange(streams: Sequence[PortalStream], sizes: Sequence[tuple[int, int]]) -> list[Rect]:
    """Return the place of each stream in the picture, given the streams' sizes in pixels.

    Monitors keep their own pixels, because resampling would blur text. With different scales they therefore keep their
    order from left to right and from top to bottom, but not their proportions. Streams whose positions are unknown or
    overlap are placed side by side.
    """
    logical = [rect for stream in streams if (rect := stream.logical) is not None and not rect.is_empty]
    if len(logical) < len(streams) or any(not one.within(other).is_empty for one, other in combinations(logical, 2)):
        lefts = [sum(width for width, _ in sizes[:number]) for number in range(len(sizes))]
        tops = [0] * len(sizes)
    else:
        lefts = _offsets([(rect.left, rect.right) for rect in logical], [width for width, _ in sizes])
        tops = _offsets([(rect.top, rect.bottom) for rect in logical], [height for _, height in sizes])
    return [Rect(0, 0, *size).moved(left, top) for size, left, top in zip(sizes, lefts, tops, strict=True)]


def _offsets(spans: Sequence[tuple[int, int]], lengths: Sequence[int]) -> list[int]:
    """Return where logical spans of one axis begin in pixels, so that spans that do not overlap stay apart."""
    origin = min(begin for begin, _ in spans)
    scale = min(length / (end - begin) for (begin, end), length in zip(spans, lengths, strict=True))
    offsets = dict[int, int]()
    for number in sorted(range(len(spans)), key=spans.__getitem__):
        begin = spans[number][0]
        before = [offset + lengths[other] for other, offset in offsets.items() if spans[other][1] <= begin]
        offsets[number] = max([int((begin - origin) * scale), *before])
    return [offsets[number] for number in range(len(spans))]
