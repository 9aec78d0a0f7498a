"""A saving for the many tests that run commands in this process."""

import argparse
import functools

# argparse searches the disk for a translation of its headings in each of the 70 parsers that a command line builds.
argparse._ = functools.cache(argparse._)
