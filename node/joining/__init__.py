"""Joining a network: invitation links, fetching the network file from members, and remembering their addresses."""
