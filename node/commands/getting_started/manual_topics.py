"""Where the manual opens for the words that someone has typed."""

from urllib.parse import urlencode

from node.alerts.rules import RULES
from node.manual.location import built_manual, file_url
from node.manual.sections import START, section_of_command, section_of_finding


def topic_url(topic: str) -> str:
    """Return the address of the section for a command, a finding's code or an alert, or else of a search."""
    code = next((rule.codes[0] for rule in RULES if rule.alert == topic and rule.codes), topic)
    # The first part of a code alone, such as "upgrade", is more likely an ordinary word.
    section = section_of_command(topic) or (section_of_finding(code) if "." in code else None)
    if topic and section is None and (folder := built_manual()) is not None:
        return f"{(folder / 'search.html').as_uri()}?{urlencode({'q': topic})}"
    return file_url(section or START)
