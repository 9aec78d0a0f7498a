"""Updates the gettext catalogues of the web UI and the viewer: `python -m tools.catalogues [NEW_LANGUAGE]`."""

import sys
from io import BytesIO
from pathlib import Path

from babel.messages.catalog import Catalog
from babel.messages.extract import DEFAULT_KEYWORDS, extract_from_file
from babel.messages.pofile import read_po, write_po

from node.alerts.advice import ADVICE, PAGE_LINKS, UNKNOWN
from node.health import credit, network_summary, verdict
from node.home.settings import SETTINGS
from node.jobs import options
from node.proofs.excerpt_plan import LIMIT_TEXTS
from node.web.pages.i18n import CATALOGUES, DEFAULT_LANGUAGE, LANGUAGES
from node.web.rendering import HERE
from pipeline.proofs.rights import Right
from tools.desktop_sentences import DESKTOP_SENTENCES
from tools.viewer_texts import viewer_texts

KEYWORDS = {**DEFAULT_KEYWORDS, "translatable": None}
OUTSIDE_WEB = tuple(Path(str(module.__file__)) for module in (options, verdict, network_summary, credit))


def extract() -> Catalog:
    """Return a catalogue with every translatable text of the web UI and the viewer."""
    template = Catalog()
    for file in sorted(HERE.glob("*/templates/*.html")):
        for _line, message, *_ in extract_from_file("jinja2", file, options={"silent": "false"}):
            template.add(message, locations=[(file.name, None)])
    for file in (*sorted(HERE.rglob("*.py")), *OUTSIDE_WEB):
        for _line, message, *_ in extract_from_file("python", file, KEYWORDS):
            template.add(message, locations=[(file.name, None)])
    explanations = [text for advice in (*ADVICE.values(), UNKNOWN) for text in (advice.sentence, advice.remedy)]
    for text in (*explanations, *PAGE_LINKS.values()):
        template.add(text, locations=[("advice.py", None)])
    for spec in SETTINGS.values():
        template.add(spec.label, locations=[("settings.py", None)])
    for right in Right:
        for text in (right.label, right.action):
            template.add(text, locations=[("rights.py", None)])
    for text in LIMIT_TEXTS.values():
        template.add(text, locations=[("excerpt_plan.py", None)])
    for message, name in viewer_texts():
        template.add(message, locations=[(name, None)], context="viewer")
    for text in DESKTOP_SENTENCES:
        template.add(text, locations=[("desktop_sentences.py", None)], context="desktop")
    return template


def updated(language: str) -> Catalog:
    """Return a language's catalogue with new texts added and unused ones removed."""
    file = CATALOGUES / f"{language}.po"
    catalogue = read_po(BytesIO(file.read_bytes())) if file.exists() else Catalog(language, project="Lucid")
    catalogue.update(extract(), no_fuzzy_matching=True, update_creation_date=False)
    return catalogue


def encode(catalogue: Catalog) -> bytes:
    """Return the catalogue as a PO file, with a header that names no person and no date."""
    header = (
        f'msgid ""\nmsgstr ""\n"Language: {catalogue.locale}\\n"\n"Plural-Forms: {catalogue.plural_forms}\\n"\n'
        '"Content-Type: text/plain; charset=utf-8\\n"\n\n'
    )
    entries = BytesIO()
    write_po(entries, catalogue, width=120, omit_header=True, ignore_obsolete=True)
    return header.encode() + entries.getvalue().rstrip() + b"\n"


if __name__ == "__main__":
    for language in {*LANGUAGES, *sys.argv[1:]} - {DEFAULT_LANGUAGE}:
        (CATALOGUES / f"{language}.po").write_bytes(encode(updated(language)))
