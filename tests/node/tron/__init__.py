"""Tests of node/tron."""
