"""A TRON of this machine alone, for tests and for networks without value. It is a sandbox: nobody agrees on anything here."""

from node.chain.bls_precompiles import defer

defer()
