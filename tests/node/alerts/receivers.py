"""A webhook receiver for the Prometheus Alertmanager format that can simulate failures."""

import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any


class Receiver:
    """The posts received, and the HTTP status to respond with."""

    def __init__(self) -> None:
        self.port, self.answers = 0, 200
        self.posts: list[tuple[str, dict[str, Any]]] = []

    def names(self) -> list[str]:
        """Return the names of the accepted alerts, in order."""
        return [one["labels"]["alertname"] for _, body in self.posts for one in body["alerts"]]


@contextmanager
def receiver() -> Iterator[Receiver]:
    ours = Receiver()

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = json.loads(self.rfile.read(int(self.headers["content-length"])))
            if ours.answers == 200:
                ours.posts.append((self.path, body))
            self.send_response(ours.answers)
            self.send_header("content-length", "0")
            self.end_headers()

        def log_message(self, *_: object) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        ours.port = server.server_address[1]
        yield ours
        server.shutdown()
