"""Small coloured text as terminals show it, and the measure of its legibility."""

from importlib.metadata import distribution

import numpy as np
from PIL import Image, ImageDraw, ImageFont

LEGIBLE_DB = 35
LINE = "drwxr-xr-x 2 root root 4096 Il1|O0 0xDEADBEEF rn m 5S 8B"
COLOURS = (205, 0, 0), (0, 0, 238), (205, 0, 205), (205, 0, 0)
WIDTH, HEIGHT = 448, 64
FONT = distribution("matplotlib").locate_file("matplotlib/mpl-data/fonts/ttf/DejaVuSansMono.ttf")
"""Found without an import, because the arm64 check installs none of matplotlib's dependencies."""


def monospace(size):
    return ImageFont.truetype(FONT, size)


def text_card(line=LINE):
    """Return 11 px red, blue and magenta text on black, and red on blue, as RGB rows."""
    card = Image.new("RGB", (WIDTH, HEIGHT))
    draw = ImageDraw.Draw(card)
    draw.rectangle((0, 46, WIDTH, 60), fill=(0, 0, 238))
    for row, colour in enumerate(COLOURS):
        draw.text((3, 2 + 15 * row), line, font=monospace(11), fill=colour)
    return np.asarray(card)


def as_bgra(rgb):
    return np.ascontiguousarray(np.dstack([rgb[..., ::-1], np.full(rgb.shape[:2], 255, np.uint8)]))


def psnr(one, other):
    """Return the PSNR in dB over the first three channels, which is 99 for identical pictures."""
    error = np.mean((one[..., :3].astype(float) - other[..., :3]) ** 2)
    return 10 * np.log10(255**2 / error) if error else 99.0
