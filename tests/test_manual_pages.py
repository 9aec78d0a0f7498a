"""Checks of the manual that start no program: links, paths, and the commands that are not run."""

import re
import shlex
from collections.abc import Iterator
from string import Template
from typing import Final

import pytest

from netsim import arguments
from netsim.__main__ import HANDLERS
from node.cli import parser
from tests.system.gaps import without_busy_gaps
from tests.system.manual import PAGES, ROOT, VARIES, Command, commands, matches, replace_output

TRON_ADDRESS: Final = "TR7NHqjeKQxGTCi8q8ZY4pL8otSzgjLj6t"
EXAMPLES: Final = {
    **dict.fromkeys(["USDT", "SIGNER_1", "SIGNER_2", "SIGNER_3", "COMPLIANCE", "ADDRESS", "ROUTER"], TRON_ADDRESS),
    **dict.fromkeys(["KYC_ROUTER", "STOLEN", "NEW"], TRON_ADDRESS),
    **dict.fromkeys(["TRON_NODE_1", "TRON_NODE_2"], "https://tron.example.org"),
    **dict.fromkeys(["ACCOUNT_1", "ACCOUNT_2", "ACCOUNT_3"], "0x" + "ab" * 20),
    **dict.fromkeys(["HOST", "PORT", "FINGERPRINT", "RDP", "DEVICE_HOME", "HOST_KEY", "password"], "example"),
    "LINK": "link.txt",
    "NODE": "ab" * 32,
    "OWNER_KEY": "ab" * 32,
    "POOL_CODE": "lucid-pool:abcd",
    "SIGNER_ID": "ab" * 32,
    "PROPOSAL": "3dac3c75",
    "RELEASES": "releases",
}
"""Values for the variables in commands that are only parsed."""
NOT_RUN: Final = [
    (name, command) for name in PAGES for command in commands((ROOT / name).read_text()) if not command.is_run
]


def prose(name: str) -> str:
    """Return a page without its code blocks."""
    return re.sub(r"^```.*?^```$", "", (ROOT / name).read_text(), flags=re.M | re.S)


def anchors(name: str) -> Iterator[str]:
    for heading in re.findall(r"^#+ (.+)$", prose(name), re.M):
        yield re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")
    yield from re.findall(r'<a id="([^"]+)">', prose(name))


@pytest.mark.parametrize("name", PAGES)
def test_each_link_and_source_path_exists(name: str) -> None:
    broken = []
    for file, anchor in re.findall(r"\]\(([^)#:]*)(?:#([^)]*))?\)", prose(name)):
        target = (ROOT / name).parent / file if file else ROOT / name
        if not target.exists() or (anchor and anchor not in anchors(str(target))):
            broken.append(f"{file}#{anchor}")
    for path in re.findall(r"`((?:consensus|pipeline|node|netsim|tests|contracts)/[\w/.]+)`", prose(name)):
        if not (ROOT / path).exists() and not (ROOT / f"{path}.py").exists():
            broken.append(path)
    assert broken == []


def test_the_index_links_to_every_page() -> None:
    """The parts of a long reference are in a folder, and its overview, which has the folder's name, links to them."""
    overviews = {f"{(ROOT / name).parent.relative_to(ROOT)}.md" for name in PAGES} & {*PAGES}
    linked = {
        ((ROOT / name).parent / file).resolve()
        for name in ("docs/README.md", *overviews)
        for file in re.findall(r"\]\(([^)#:]+)", prose(name))
        if name == "docs/README.md" or file.startswith(f"{(ROOT / name).stem}/")
    }
    assert [name for name in PAGES if ROOT / name not in linked] == ["docs/README.md"]


def test_every_picture_is_shown() -> None:
    shown = {name for page in PAGES for name in re.findall(r"images/([\w.-]+)\)", prose(page))}
    assert shown == {file.name for file in (ROOT / "docs/images").iterdir()}


@pytest.mark.parametrize(("name", "command"), NOT_RUN, ids=[f"{name}:{one.text[:40]}" for name, one in NOT_RUN])
def test_a_command_that_is_not_run_has_a_reason_and_parses(name: str, command: Command) -> None:
    kind, _, reason = command.marker.partition(": ")
    assert kind in {"tested by", "not run"}, f"{name}: unknown marker"
    assert reason
    assert [path for path in re.findall(r"tests/[\w/]+\.py", reason) if not (ROOT / path).exists()] == []
    text = command.text.replace("\\\n", " ").replace('"$(command -v lucid-node)"', "lucid-node")
    words = shlex.split(Template(text).substitute(EXAMPLES).partition(" > ")[0], comments=True)
    if "lucid-node" in words[:-1]:  # also after sudo, or as the image that podman runs
        parser().parse_args(words[words.index("lucid-node") + 1 :])
    elif words[0] == "lucid-netsim":
        arguments.parser(HANDLERS).parse_args(words[1:])
    elif "./lucid" in words:
        task = words[words.index("./lucid") + 1 :]
        assert re.search(rf"^  {task[0]}\b", (ROOT / "lucid").read_text(), re.M), f"./lucid has no command {task[0]}"
        if task[0] in {"release", "image"}:  # the script passes these on to lucid-node
            parser().parse_args(task)


def test_commands_are_read_with_their_users_markers_and_output() -> None:
    page = f"```sh\na \\\n  b\nc\n```\n<!-- {VARIES} -->\n```console\nbob$ d\nold\n$ e\n```\n```text\nf\n```\n"
    listed = [*commands(page)]
    assert [(one.user, one.text, one.marker) for one in listed] == [
        ("", "a \\\n  b", ""),
        ("", "c", ""),
        ("bob", "d", VARIES),
        ("", "e", VARIES),
    ]
    outputs = {command.output: "new\n" for command in listed if command.output}
    assert replace_output(page, outputs) == page.replace("old\n$ e\n", "new\n$ e\nnew\n")


@pytest.mark.parametrize(
    ("shown", "real", "expected"),
    [
        ("Sealed 7906e1867f93:  154 B in 0:02\n", "Sealed 123456789012: 1.2 kB in 0:11\n", True),
        ("Sealed\n", "Failed\n", False),
        ("a\n", "a\nb\n", False),
        ("a\n...\nd\n", "a\nb\nc\nd\n", True),
        ("a\n...\nd\n", "a\nb\n", False),
        ("", "a\n", False),
    ],
)
def test_output_is_compared_by_its_words(shown: str, real: str, expected: bool) -> None:
    assert matches(shown, real) is expected


def test_only_gaps_of_a_busy_machine_are_left_out_of_the_comparison() -> None:
    busy = (
        "Gap of 2.2 s in the video: the process that sees the screen was still starting\n"
        "  gap of 1.4 s in the video: the machine was too busy to look at the screen\n"
    )
    others = "Gap of 3.0 s in the video: the encoder exited\nthe node did not answer\n"
    assert without_busy_gaps(busy + others) == others
