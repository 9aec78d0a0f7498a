"""Tests of the commands that the web UI starts."""
