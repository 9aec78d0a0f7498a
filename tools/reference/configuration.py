"""The generator of docs/reference/configuration.md, from the declarations of the settings."""

import json
from typing import Final

from node.home.settings import SECTIONS, SETTINGS
from tools.reference._markdown import page, paragraph

INTRODUCTION: Final = """
A node reads its settings from `config.toml` in its data directory, which is `~/.lucid` by default. `lucid-node init`
writes that file with every setting described and commented out. All settings are optional. Most need a
[restart](web.md#restarts) of a running node. You can also edit them in the [web UI](web.md#settings).

```toml
[store]
quota_gb = 50
retention = "90 days"
```

The file is TOML. If it is not valid TOML, it is read leniently as `NAME = VALUE` lines, so missing or typographic
quotes do no harm. All errors are reported together, with their line numbers; `lucid-node doctor` checks the file.

| environment variable | effect |
| --- | --- |
| `LUCID_EXHIBIT_VERSION` | the [format of exhibits](proofs.md#versions), unless `--exhibit-version` is given |
| `LUCID_HOME` | the data directory, unless `--home` is given |
| `LUCID_PASSPHRASE_FILE` | a file whose first line is the vault passphrase, unless `--passphrase-file` is given |
| `LUCID_SUPERVISED` | `1` says that a container or [your own unit](install.md#your-own-unit) starts the node at boot |
| `LUCID_TOR_ENTRANCES` | where the service offers its [sockets to the system's tor](install.md#sandboxing) |
"""
TYPES: Final = {bool: "Boolean", int: "Integer", str: "String"}


def pages() -> dict[str, str]:
    blocks = [INTRODUCTION, paragraph("Sections: " + ", ".join(f"[{name}](#{name})" for name in SECTIONS) + ".")]
    for section, keys in SECTIONS.items():
        blocks.append(f"## {section}")
        for spec in (SETTINGS[key] for key in keys.values()):
            values = "" if spec.accepts is None else f" Values: {spec.accepted}."
            array = "" if spec.separator is None else " A TOML array is also accepted."
            blocks += [
                f"### {section}.{spec.name}",
                paragraph(spec.description),
                paragraph(f"{TYPES[type(spec.default)]}. Default: `{json.dumps(spec.default)}`.{values}{array}"),
            ]
    return {"docs/reference/configuration.md": page("Configuration reference", "node/home/settings.py", blocks)}
