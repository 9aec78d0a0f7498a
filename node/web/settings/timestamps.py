"""The question about timestamps, which the set-up and the forms that start a recording ask until it is answered."""

from node.exits import UsageError
from node.home.data_directory import Home
from node.home.settings_file import is_editable
from node.sessions.timestamps.files import authority_hosts


def hosts_to_ask_about(home: Home) -> list[str]:
    """Return the timestamp authorities' hosts, or nothing if the question is not to be asked. Raises CommandError."""
    config = home.config()
    return authority_hosts(config) if config.timestamps == "ask" and is_editable(home) else []


def save_answer(home: Home, answer: str) -> None:
    """Store a first answer, if there is one. Changing it later needs the confirmation of the settings page."""
    if answer not in {"", "on", "off"}:
        raise UsageError("the field `timestamps` must be on or off")
    if answer and hosts_to_ask_about(home):
        home.write_settings({"timestamps": answer})
