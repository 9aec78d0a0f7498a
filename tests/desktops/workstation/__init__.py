"""Tests that need the programs of Debian 13. tests/desktops/test_workstation.py runs them in its root."""
