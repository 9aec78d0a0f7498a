"""Webhook receivers that can simulate failures: one for Alertmanager's format, and a push service behind TLS."""

import json
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from email.message import Message
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from tests.node.tor.certificates import server_context


class Receiver:
    """The posts received, and the HTTP status to respond with."""

    def __init__(self) -> None:
        self.port, self.answers = 0, 200
        self.requests = 0
        self.refuses: Callable[[bytes], bool] = lambda _body: False
        self.posts: list[tuple[str, dict[str, Any]]] = []

    def names(self) -> list[str]:
        """Return the names of the accepted alerts, in order."""
        return [one["labels"]["alertname"] for _, body in self.posts for one in body["alerts"]]


@contextmanager
def receiver() -> Iterator[Receiver]:
    ours = Receiver()

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["content-length"]))
            ours.requests += 1
            if (status := 400 if ours.refuses(body) else ours.answers) == 200:
                ours.posts.append((self.path, json.loads(body)))
            self.send_response(status)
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


@dataclass
class PushReceiver:
    """The path, headers and body of each accepted post, and the number of posts that the rate limit still allows."""

    port: int = 0
    allowance: int = 60
    posts: list[tuple[str, Message, bytes]] = field(default_factory=list)


@contextmanager
def push_receiver(certificate: Path, host: str) -> Iterator[PushReceiver]:
    """Serve HTTPS as `host`. A client trusts the server when SSL_CERT_FILE names `certificate`."""
    ours = PushReceiver()

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["content-length"]))
            if is_allowed := ours.allowance > 0:
                ours.allowance -= 1
                ours.posts.append((self.path, self.headers, body))
            self.send_response(200 if is_allowed else 429)
            self.send_header("content-length", "0")
            self.end_headers()

        def log_message(self, *_: object) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.socket = server_context(certificate, host).wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        ours.port = server.server_address[1]
        yield ours
        server.shutdown()
