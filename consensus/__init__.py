"""What every node must compute identically: integers, canonical bytes, no effects."""

from consensus.module_aliases import install

install()
