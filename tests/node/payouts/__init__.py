"""Tests of node/payouts."""
