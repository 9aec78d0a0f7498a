"""The Lucid node: its command line, its daemon, and all other code that performs I/O."""

from consensus.module_aliases import install

install()
