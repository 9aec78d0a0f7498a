"""Builds the viewer: one self-contained HTML file with the style sheet, the script and the decoder's worker.

The web UI's script for tiles is built here too, because it shares their sources with the viewer.
"""

import gzip
import json
import re
import subprocess
import tempfile
from base64 import b64decode, b64encode
from hashlib import sha256
from typing import Final

from babel.messages.pofile import read_po

from node.web.pages.i18n import CATALOGUES
from pipeline.proofs.delivery import Delivery
from pipeline.proofs.manifest import Signed
from pipeline.proofs.policy import Policy
from tests.page.build import NODE, ROOT, describe_record

FOLDER: Final = ROOT / "node" / "sharing" / "page"
SOURCES: Final = FOLDER / "src"
VIEWER: Final = FOLDER / "viewer.html"
WEB_TILES: Final = ROOT / "node" / "web" / "pages" / "static" / "tiles.js"
LIBRARIES: Final = ROOT / ".venv" / "viewer" / "node_modules"
RECORDS: Final = (Signed, Policy, Delivery)


def bundle(entry: str, *options: str) -> str:
    """Return a source file with everything that it imports, minified."""
    command = [
        *(NODE, LIBRARIES / "esbuild" / "bin" / "esbuild", SOURCES / entry),
        *("--bundle", "--minify", "--charset=utf8", "--legal-comments=eof", "--log-level=warning"),
        *("--define:CATALOGUES={}", *options),  # English only, unless an option defines them again
    ]
    made = subprocess.run(command, env={"NODE_PATH": str(LIBRARIES)}, check=True, stdout=subprocess.PIPE).stdout
    return re.sub(r" \(https://[^)]*\)", "", made.decode())  # strip the URLs from the libraries' licence notices


def bundle_script(entry: str, *options: str) -> str:
    """Return a script that has the schemas of the records."""
    records = dict(described for kind in RECORDS for described in describe_record(kind))
    return bundle(entry, "--format=iife", "--target=es2022", f"--define:RECORDS={json.dumps(records)}", *options)


def define_colours() -> str:
    """Return the option that gives a script the assembled video/colours.wat."""
    with tempfile.NamedTemporaryFile() as module:  # the assembler would encode its stdout as text
        assembler = LIBRARIES / "wabt" / "bin" / "wat2wasm"
        subprocess.run([NODE, assembler, SOURCES / "video" / "colours.wat", "-o", module.name], check=True)
        return f"--define:COLOURS_WASM={[*module.read()]}"


def define_catalogues() -> str:
    """Return the option that gives a script the viewer's translations. Untranslated texts are left out."""
    languages = {}
    for file in sorted(CATALOGUES.glob("*.po")):
        contexts = languages[file.stem] = {"viewer": list[list[str]](), "desktop": list[list[str]]()}
        with file.open("rb") as source:
            for message in read_po(source):
                entry = [message.id[0], *message.string] if message.pluralizable else [message.id, message.string]
                if message.context in contexts and all(entry):
                    contexts[message.context].append(entry)
    return f"--define:CATALOGUES={json.dumps(languages, ensure_ascii=False)}"


def build_worker() -> str:
    """Return the decoder's worker. Its module is compressed first, because base64 compresses badly."""
    (module,) = re.findall(r"base64,([A-Za-z0-9+/=]+)", (LIBRARIES / "tinyh264" / "es" / "TinyH264.js").read_text())
    packed = b64encode(gzip.compress(b64decode(module), mtime=0)).decode()
    return bundle_script("video/worker.ts", f'--define:DECODER_GZIP="{packed}"', define_colours()).replace(module, "")


def build_web_tiles() -> str:
    """Return the script that draws tiles in the web UI's player and live view."""
    banner = "--banner:js=// Built from node/sharing/page/src/web by `./lucid page`."
    return bundle_script("web/main.ts", "--global-name=lucidTiles", banner)


def build_viewer() -> str:
    """Return the viewer's HTML. The build is reproducible."""
    parts = {
        "style": bundle("page.css"),
        "early": bundle("link/early.ts", "--format=iife"),
        "script": bundle_script("main.ts", define_catalogues()),
        "worker": build_worker(),
    }
    if any(re.search(r"</(script|style)|<!--", text, re.IGNORECASE) for text in parts.values()):
        raise ValueError("a style or a script that would end its own element")
    parts |= {f"{name}-hash": b64encode(sha256(text.encode()).digest()).decode() for name, text in parts.items()}
    return re.sub(r"\{([a-z-]+)\}", lambda match: parts[match[1]], (SOURCES / "page.html").read_text())
