"""The daemon: everything with effects, and the wiring."""

from consensus.module_aliases import install

install()
