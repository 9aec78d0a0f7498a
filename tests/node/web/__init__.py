"""Tests of the web UI and the HTTP API."""
