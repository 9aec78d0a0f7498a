"""Draws text and rectangles for X windows with the system's Pango and Cairo.

Pango shapes every script and falls back across the installed fonts. Debian's ffmpeg package depends on both libraries.
Use a Canvas from one thread only.
"""

import ctypes
from ctypes import POINTER, byref, c_char_p, c_double, c_int, c_void_p
from typing import Any, Final, NamedTuple

from Xlib import X

from consensus.errors import LucidError
from pipeline.system_packages import not_installed

LIBRARY: Final = "libpangocairo-1.0.so.0"
FORMATS: Final = {16: 4, 24: 1, 30: 5, 32: 0}
"""Cairo's pixel format for each X colour depth."""
_REQUEST_BYTES: Final = 200_000
"""Maximum pixel data in one request. The core protocol allows 256 KiB."""
_PANGO_SCALE: Final = 1024
_WRAP_WORD_CHAR: Final = 2
_ELLIPSIZE_MIDDLE: Final = 2
_SIGNATURES: Final[dict[str, tuple[Any, ...]]] = {  # the result, then the arguments
    "cairo_image_surface_create": (c_void_p, c_int, c_int, c_int),
    "cairo_image_surface_get_data": (c_void_p, c_void_p),
    "cairo_image_surface_get_stride": (c_int, c_void_p),
    "cairo_surface_flush": (None, c_void_p),
    "cairo_surface_destroy": (None, c_void_p),
    "cairo_create": (c_void_p, c_void_p),
    "cairo_destroy": (None, c_void_p),
    "cairo_set_source_rgb": (None, c_void_p, c_double, c_double, c_double),
    "cairo_rectangle": (None, c_void_p, c_double, c_double, c_double, c_double),
    "cairo_move_to": (None, c_void_p, c_double, c_double),
    "cairo_clip": (None, c_void_p),
    "cairo_reset_clip": (None, c_void_p),
    "cairo_paint": (None, c_void_p),
    "pango_cairo_font_map_get_default": (c_void_p,),
    "pango_cairo_show_layout": (None, c_void_p, c_void_p),
    "pango_font_map_create_context": (c_void_p, c_void_p),
    "pango_font_description_from_string": (c_void_p, c_char_p),
    "pango_font_description_free": (None, c_void_p),
    "pango_layout_new": (c_void_p, c_void_p),
    "pango_layout_set_font_description": (None, c_void_p, c_void_p),
    "pango_layout_set_text": (None, c_void_p, c_char_p, c_int),
    "pango_layout_set_auto_dir": (None, c_void_p, c_int),
    "pango_layout_set_width": (None, c_void_p, c_int),
    "pango_layout_set_height": (None, c_void_p, c_int),
    "pango_layout_set_wrap": (None, c_void_p, c_int),
    "pango_layout_set_ellipsize": (None, c_void_p, c_int),
    "pango_layout_get_pixel_size": (None, c_void_p, POINTER(c_int), POINTER(c_int)),
    "g_object_unref": (None, c_void_p),
}


class CannotDrawError(LucidError):
    """The indicator cannot be drawn here; the message names the cause and the fix."""


class Box(NamedTuple):
    """A rectangle in pixels."""

    x: int
    y: int
    width: int
    height: int

    def overlaps(self, other: "Box") -> bool:
        """Check whether the rectangles share a pixel."""
        return -other.width < other.x - self.x < self.width and -other.height < other.y - self.y < self.height


class Label(NamedTuple):
    """Plain text. If it needs more than `lines` lines, its last line is shortened in the middle."""

    text: str
    size: int
    is_bold: bool = False
    lines: int = 1


class Shape(NamedTuple):
    """A filled rectangle, or a label that is centred vertically in the rectangle and clipped to it."""

    box: Box
    colour: int
    label: Label | None = None


class Canvas:
    """A renderer for one colour depth. Raises CannotDrawError."""

    def __init__(self, depth: int) -> None:
        if depth not in FORMATS:
            raise CannotDrawError(f"the display has a colour depth of {depth} bits: start its X server with 24")
        try:
            self._library = ctypes.CDLL(LIBRARY)  # also resolves the symbols of its dependencies
        except OSError as error:
            raise CannotDrawError(not_installed("Pango", "libpangocairo-1.0-0")) from error
        for name, (result, *arguments) in _SIGNATURES.items():
            function = getattr(self._library, name)
            function.restype = result
            function.argtypes = arguments
        self._format = FORMATS[depth]
        context = self._library.pango_font_map_create_context(self._library.pango_cairo_font_map_get_default())
        self._layout = self._library.pango_layout_new(context)
        self._library.g_object_unref(context)
        self._library.pango_layout_set_auto_dir(self._layout, False)  # a right-to-left name must not flip the line
        self._library.pango_layout_set_wrap(self._layout, _WRAP_WORD_CHAR)
        self._library.pango_layout_set_ellipsize(self._layout, _ELLIPSIZE_MIDDLE)

    def close(self) -> None:
        """Free the text layout."""
        self._library.g_object_unref(self._layout)

    def measure(self, label: Label, width: int) -> tuple[int, int]:
        """Lay a label out within a width, and return the width and height that it uses."""
        library = self._library
        layout = self._layout
        font = library.pango_font_description_from_string(f"Sans {'Bold ' * label.is_bold}{label.size}px".encode())
        library.pango_layout_set_font_description(layout, font)
        library.pango_font_description_free(font)
        library.pango_layout_set_text(layout, label.text.encode(), -1)
        library.pango_layout_set_width(layout, max(width, 1) * _PANGO_SCALE)
        library.pango_layout_set_height(layout, -label.lines)
        used_width = c_int()
        used_height = c_int()
        library.pango_layout_get_pixel_size(layout, byref(used_width), byref(used_height))
        return used_width.value, used_height.value

    def render(self, width: int, height: int, shapes: tuple[Shape, ...]) -> bytes:
        """Return the pixels as rows that are padded to 32 bits, as X takes them."""
        library = self._library
        surface = library.cairo_image_surface_create(self._format, width, height)
        cairo = library.cairo_create(surface)
        try:
            for box, colour, label in shapes:
                library.cairo_set_source_rgb(cairo, *(channel / 255 for channel in colour.to_bytes(3, "big")))
                library.cairo_rectangle(cairo, *box)
                library.cairo_clip(cairo)
                if label is None:
                    library.cairo_paint(cairo)
                else:
                    library.cairo_move_to(cairo, box.x, box.y + (box.height - self.measure(label, box.width)[1]) // 2)
                    library.pango_cairo_show_layout(cairo, self._layout)
                library.cairo_reset_clip(cairo)
            library.cairo_surface_flush(surface)
            length = library.cairo_image_surface_get_stride(surface) * height
            return ctypes.string_at(library.cairo_image_surface_get_data(surface), length)
        finally:
            library.cairo_destroy(cairo)
            library.cairo_surface_destroy(surface)


def paint(window: Any, depth: int, canvas: Canvas, box: Box, shapes: tuple[Shape, ...]) -> None:
    """Render shapes as a window's background, which the server repaints automatically."""
    _, _, width, height = box
    pixels = canvas.render(width, height, shapes)
    pixmap = window.create_pixmap(width, height, depth)
    context = pixmap.create_gc()
    stride = len(pixels) // height
    rows = _REQUEST_BYTES // stride
    for top in range(0, height, rows):
        part = pixels[top * stride : (top + rows) * stride]
        pixmap.put_image(context, 0, top, width, len(part) // stride, X.ZPixmap, depth, 0, part)
    window.change_attributes(background_pixmap=pixmap)
    context.free()
    pixmap.free()
