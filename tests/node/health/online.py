"""Servers and readers for the tests of the online check."""

import json
import re
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from node.alerts.advice import ADVICE
from node.health.online.report import CheckStep, Sharing
from tools.reference.doctor import REPORT_FIELDS

_WORDS = {*CheckStep, *Sharing, "x86_64", "aarch64", *ADVICE}


@dataclass
class Webhook:
    """A server that notes each request, and answers while `is_open` is set."""

    port: int = 0
    status: int = 404
    requests: list[str] = field(default_factory=list)
    is_open: threading.Event = field(default_factory=threading.Event)


@contextmanager
def webhook() -> Iterator[Webhook]:
    hook = Webhook()
    hook.is_open.set()

    class Handler(BaseHTTPRequestHandler):
        def serve(self) -> None:
            hook.requests.append(f"{self.command} {self.path}")
            hook.is_open.wait()
            self.wfile.write(b"HTTP/1.0 %d X\r\ncontent-length: 0\r\n\r\n" % hook.status)

        do_HEAD = do_GET = do_POST = serve

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        hook.port = server.server_port
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield hook
        finally:
            hook.is_open.set()
            server.shutdown()


def safe_report(data: bytes) -> dict[str, Any]:
    """Parse a report, and assert that it has exactly the documented fields, and no text but listed words."""
    report: dict[str, Any] = json.loads(data)
    documented = {name for names, _ in REPORT_FIELDS for name in re.findall(r"`([\w.]+)`", names)}
    values = [(name, value) for name, value in report.items() if name != "steps"]
    values += [(f"steps.{name}", value) for step in report["steps"] for name, value in step.items()]
    assert {name for name, _ in values} == documented
    for name, value in values:
        for item in value if isinstance(value, list) else [value]:
            if name.endswith("_version") and item is not None:
                assert re.fullmatch(r"\d(\.\d+){1,3}", item), name
            else:
                assert item is None or isinstance(item, int) or item in _WORDS, name
    return report


def outcomes(report: dict[str, Any]) -> list[tuple[str, ...]]:
    """Return each step with its codes, or with "skipped"."""
    return [(step["step"], *(["skipped"] if step["ms"] is None else step["codes"])) for step in report["steps"]]


def logged_checks(home: Path) -> list[str]:
    """Return the outcomes of the online checks in the administrative log."""
    lines = [line for file in sorted((home / "admin-log").rglob("*.jsonl")) for line in file.read_text().splitlines()]
    return [entry["outcome"] for entry in map(json.loads, lines) if entry.get("action") == "check online"]
