"""Settings are parsed tolerantly, and all errors are reported together with their line numbers."""

from pathlib import Path

import pytest

from node.exits import UsageError
from node.home.data_directory import Home
from node.home.settings import SETTINGS, Config
from node.home.settings_text import edit_settings, set_values, template

WANTED = Config(fps=30, encoder="libx264", audit=False, quota_gb=50, transport="tor", rpc="127.0.0.1:8545")
PLAIN = """\
[record]
fps = 30
encoder = "libx264"    # the one that works here
audit = false
[store]
quota_gb = 50
[network]
transport = "tor"
rpc = "127.0.0.1:8545"
"""


def read(folder: Path, data: bytes | str) -> Config:
    (folder / "config.toml").write_bytes(data.encode() if isinstance(data, str) else data)
    return Home(folder).config()


def test_template_equals_defaults(tmp_path: Path) -> None:
    assert read(tmp_path, template()) == Config()


@pytest.mark.parametrize(
    "data",
    [
        PLAIN,
        PLAIN.replace("\n", "\r\n"),
        b"\xef\xbb\xbf" + PLAIN.encode(),
        PLAIN.encode("utf-16"),
        PLAIN.encode("utf-16-le"),
        PLAIN.replace('"libx264"', "“libx264”").replace('"tor"', "„tor“"),
        PLAIN.replace('"', ""),
        PLAIN.replace('"', "'").replace(" = ", "\u00a0=\t"),
        PLAIN.replace("false", "False"),
        PLAIN.replace("false", "no").replace("[record]", " [Record] "),
        PLAIN.replace("30", '"30"').replace("false", '"off"').replace("50", '"50 GB"'),
        PLAIN.replace("30", "30.0").replace("50", "50 GB").replace('"tor"', '"Tor"'),
        PLAIN.replace(" = ", ": ").replace("127.0.0.1", "localhost"),
        "[store]\n"
        + PLAIN.replace("[store]", "[network]").replace("quota_gb = 50\n", "", 1)
        + "[store]\nquota_gb = 50\n",
    ],
)
def test_encoding_and_syntax_variants_parse_to_same_settings(data: bytes | str, tmp_path: Path) -> None:
    assert read(tmp_path, data) == WANTED


@pytest.mark.parametrize(
    ("settings", "blocks"),
    [
        ("", 2 * 366 * 720),
        ('[chain]\nkeep = "90 days"', 90 * 720),
        ('[chain]\nkeep = "1000 Blocks"', 1_000),
        ('[chain]\nkeep = ""', 0),
        ("[backup]\nchain = true", 0),  # the backup is needed to rebuild a lost network
    ],
)
def test_chain_keep_is_converted_to_block_count(settings: str, blocks: int, tmp_path: Path) -> None:
    config = read(tmp_path, settings)
    assert config.chain_blocks(slot_s=120) == blocks
    assert config.chain_blocks(slot_s=120, is_met_first=True) == (0 if config.chain_keep == "auto" else blocks)


@pytest.mark.parametrize(
    ("data", "parts"),
    [
        (
            "[record]\n\nfps = 900\ncolour = 1\n[attic]\nx = 1\n",
            [
                "line 3: record.fps is 900 and must be 1 to 60",
                "line 4: record.colour is not a setting",
                "line 5: [attic] is not a section",
            ],
        ),
        ("store.quota_gb = 1\n'record' . fps = 900\nattic.x = 1\n", ["line 2: record.fps", "line 3: [attic]"]),
        ("\nrecord = {audit = true, fps = 900}\n", ["line 2: record.fps"]),
        ("[store]\nlisten = 1\n[network]\n# listen\nlisten = 1\n", ["line 2: store.listen", "line 5: network.listen"]),
        ("fps = 30\n", ["line 1: fps is outside any section: put it under [record]"]),
        ("[record]\nfps 30\n", ["line 2 is 'fps 30': write NAME = VALUE"]),
        ("[record]\nfps = “30”\nfps = 20\n", ["line 3 sets fps again"]),
        ("[store]\nquota_gb = 'much'\n", ["line 2: store.quota_gb is invalid: 'much' is not"]),
        (
            "[record]\naudit = 'perhaps'\nfps = [1]\n",
            ["record.audit", "write true or false", "record.fps must be one value"],
        ),
        ("[network]\nrpc = '0.0.0.0:80'\n", ["line 2: network.rpc is '0.0.0.0:80' and must be 127.0.0.1:PORT"]),
        (b"\x89PNG\r\n\x1a\n\x00\x00", ["config.toml"]),
    ],
)
def test_errors_are_reported_with_line_numbers(data: bytes | str, parts: list[str], tmp_path: Path) -> None:
    with pytest.raises(UsageError) as refused:
        read(tmp_path, data)
    assert [part for part in parts if part not in str(refused.value)] == [], str(refused.value)


def test_set_values_writes_to_right_section_and_changes_no_other(tmp_path: Path) -> None:
    chosen = {"web_listen": "127.0.0.1:8080", "quota_gb": 7}
    wanted = Config(web_listen="127.0.0.1:8080", quota_gb=7)
    for text in (
        template(),
        "",
        "[web]",
        "[web]\n[network]\nstripes = 3\n",
        '[web]\nlisten = "unix:/a"\n[store]\nquota_gb=1',
    ):
        assert read(tmp_path, set_values(chosen, text)) == wanted, text


@pytest.mark.parametrize("key", [key for key, spec in SETTINGS.items() if type(spec.default) is int])
def test_error_of_a_number_names_its_real_range(key: str, tmp_path: Path) -> None:
    spec = SETTINGS[key]
    assert isinstance(spec.accepts, range)
    low, high = spec.accepts[0], spec.accepts[-1]
    for wrong in (low - 1, high + 1, f"'{high + 1}'", 1.5, "'much'"):
        with pytest.raises(UsageError, match=f" {low} to {high}$"):
            read(tmp_path, f"[{spec.section}]\n{spec.name} = {wrong}\n")
    unit = " GB" if "_gb" in key else ""
    assert getattr(read(tmp_path, f"[{spec.section}]\n{spec.name} = '{high}{unit}'\n"), key) == high


def test_edit_keeps_windows_line_ends(tmp_path):
    edited = edit_settings(tmp_path / "config.toml", "[record]\r\nfps = 5\r\n", {"timestamps": "off"})
    assert edited == '[record]\r\nfps = 5\r\ntimestamps = "off"\r\n'
