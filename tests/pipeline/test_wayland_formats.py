"""The pixel formats in which a wlroots compositor hands out frames. Source: wayland.xml, wl_shm.format."""

import pytest

from pipeline.sources.wayland import SharedFrame
from pipeline.sources.wayland_screen import _upright_copy

RED, GREEN, BLUE = 0xC1, 0x82, 0x43


def ten_bits(high: int, middle: int, low: int) -> bytes:
    return (3 << 30 | (high << 2 | 3) << 20 | (middle << 2 | 3) << 10 | low << 2 | 3).to_bytes(4, "little")


PIXELS = {
    b"\0": bytes([BLUE, GREEN, RED, 255]),
    b"\1": bytes([BLUE, GREEN, RED, 0]),
    b"AB24": bytes([RED, GREEN, BLUE, 255]),
    b"XB24": bytes([RED, GREEN, BLUE, 0]),
    b"BG24": bytes([RED, GREEN, BLUE]),
    b"AR30": ten_bits(RED, GREEN, BLUE),
    b"XR30": ten_bits(RED, GREEN, BLUE),
    b"AB30": ten_bits(BLUE, GREEN, RED),
    b"XB30": ten_bits(BLUE, GREEN, RED),
}


@pytest.mark.parametrize("code", PIXELS)
def test_padded_and_flipped_frame_becomes_upright_bgr(code: bytes) -> None:
    data = memoryview(PIXELS[code].ljust(32, b"\0"))
    pixels = _upright_copy(SharedFrame(data, 3, 2, 16, int.from_bytes(code, "little"), is_flipped=True, transform=0))
    black = [0, 0, 0]
    assert pixels.shape == (2, 3, 4)
    assert pixels[..., :3].tolist() == [[black] * 3, [[BLUE, GREEN, RED], black, black]]
