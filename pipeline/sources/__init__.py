"""The sources of a recording: the screen, sound and user activity."""
