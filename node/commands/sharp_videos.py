"""The report of `extract --sharp` on the tiles."""

from node.console import Console, clock, format_count
from pipeline.video.sharp import TileReport


def report_tiles(report: TileReport, console: Console, *, is_gap: bool) -> dict[str, object]:
    """Print the result of comparing the tiles with the video, and return it as fields for --json."""
    if report.disagreements:
        console.warn("WARNING: THE TILES DISAGREE WITH THE VIDEO. Guests and --sharp show other content than players:")
        for period in report.disagreements:
            console.warn(f"  {_time(period.from_ms)} to {_time(period.to_ms)}, first at x={period.x}, y={period.y}")
        if report.unlisted:
            console.warn(f"  and {format_count(report.unlisted, 'later period')}: use --from to list them")
        console.warn("The recorder was faulty or dishonest. Extract the video without --sharp too, and compare both.")
    elif report.frames_with_tiles:
        console.say(f"The tiles agree with the video under them, in {format_count(report.frames_with_tiles, 'frame')}.")
    elif not is_gap:
        console.say("This video has no tiles, so it is no sharper than without --sharp.")
    if report.coarse_frames:
        console.warn(
            f"in {format_count(report.coarse_frames, 'frame')} the video is too coarse to confirm the text in the "
            "tiles: compare important passages with the video that is extracted without --sharp"
        )
    return {
        "tiles": report.frames_with_tiles > 0,
        "coarse_frames": report.coarse_frames,
        "disagreements": [period._asdict() for period in report.disagreements],
        "disagreements_unlisted": report.unlisted,
    }


def _time(ms: int) -> str:
    return f"{clock(ms // 1000)}.{ms % 1000:03}"
