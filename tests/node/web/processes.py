"""Builds the real web UI process."""

from pathlib import Path

from node.home.data_directory import Home
from node.home.settings import Config
from node.runtime.log import EventLog
from node.tor.interface import Tor
from node.upkeep.supervisor import TaskSupervisor
from node.web.process import WebProcess


def make_web_process(path: Path, config: Config, tor: Tor | None = None) -> WebProcess:
    log = EventLog(level="error")
    return WebProcess(Home(path), config, tor, log, TaskSupervisor(log, path))
