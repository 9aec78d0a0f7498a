"""The consensus rules. Every node must compute them identically, so they use integers and canonical bytes and do no
I/O.
"""

from consensus.module_aliases import install

install()
