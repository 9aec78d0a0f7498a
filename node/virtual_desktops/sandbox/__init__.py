"""The sandbox of a virtual desktop: one enclosure for its servers and its programs.

contents.py names what each kind of desktop gets, and enclosure.py builds it.
"""
