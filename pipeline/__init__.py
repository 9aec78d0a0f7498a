"""One session on one machine: captured, cut, sealed, listed; no network."""

from consensus.module_aliases import install

install()
