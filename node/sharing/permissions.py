"""The rights that a guest can be granted, named as the owner types them."""

from typing import Final

KEYBOARD = "keyboard"
MOUSE = "mouse"
PASTE = "paste"
COPY = "copy"
"""Write to the desktop's clipboard; receive what is copied on the desktop."""
UPLOAD = "upload"
DOWNLOAD = "download"
"""Send files to the owner's shared directory; download files from it."""
SOUND: Final = "sound"
"""Hear the desktop's recorded sound."""
RIGHTS: Final = (KEYBOARD, MOUSE, PASTE, COPY, UPLOAD, DOWNLOAD, SOUND)
