"""Builds the manual's pages from its Markdown, for a checkout and for the wheel."""
