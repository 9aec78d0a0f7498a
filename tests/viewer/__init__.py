"""Builds and checks the viewer, the page on which a guest sees a shared desktop."""
