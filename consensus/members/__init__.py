"""Membership: admission, the registry, leader election, witness reports and credits."""
