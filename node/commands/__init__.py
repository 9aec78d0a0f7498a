"""The commands of `lucid-node`. Each module defines its commands' options and help, and implements them."""
