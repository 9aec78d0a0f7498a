"""Fixtures that the tests in this folder share."""

from tests.node.payouts.treasury_signers import in_tmp

__all__ = ["in_tmp"]
