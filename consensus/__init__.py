"""The consensus rules. All nodes must compute them alike, so they use integers and canonical bytes and do no I/O."""

from consensus.module_aliases import install

install()
