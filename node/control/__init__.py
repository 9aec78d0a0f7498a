"""The control socket: the interface through which commands and the web UI call a running daemon.

    request    {"call": NAME, "args": {…}}       one line of JSON, at most 64 MiB, optionally with a file descriptor
    response   {"progress": {…}} …, then {"result": {…}} or {"error": MESSAGE, "code": 1 | 2 | 3}

An error that has an identifier also has `error_id` and `error_values` (node/exits.py).

While the daemon is starting, it only serves calls that need nothing but the data directory, such as those that store a
recorder's records. Other calls get an error with `"starting": true`.

Each connection carries one request, and closing the connection cancels it. The socket is in the data directory with
mode 0600, so only users who can also read the key vault can use it. Client code imports neither trio nor any networking
module.
"""
