"""What a guest may do at a desktop, each by the word that its owner types."""

from typing import Final

KEYBOARD, MOUSE = "keyboard", "mouse"
PASTE, COPY = "paste", "copy"
"""Bring text to the desktop's clipboard; take what is copied there."""
UPLOAD, DOWNLOAD = "upload", "download"
"""Send files to the owner's folder for them; fetch what lies there."""
SOUND: Final = "sound"
"""Hear what is recorded of the desktop's sound."""
RIGHTS: Final = (KEYBOARD, MOUSE, PASTE, COPY, UPLOAD, DOWNLOAD, SOUND)
