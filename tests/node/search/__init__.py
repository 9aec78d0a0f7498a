"""Tests of node/search."""
