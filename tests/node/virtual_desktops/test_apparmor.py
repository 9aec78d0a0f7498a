"""The advice for Ubuntu leaves exactly one AppArmor profile attached to bubblewrap."""

import re
import subprocess

import pytest

from node.virtual_desktops.sandbox import bubblewrap

KERNEL = r"""
sudo() { "$@"; }
apparmor_parser() {
    name=$(sed -n 's/.*profile \([^ ]*\) .*/\1/p' "$2")
    if [ "$1" = -R ]; then rm "loaded/$name"; else cp "$2" "loaded/$name"; fi
}
"""


@pytest.mark.parametrize("has_ubuntus", [False, True])
@pytest.mark.parametrize("earlier_name", ["", "lucid-bwrap", "bwrap"])
def test_one_profile_remains(tmp_path, monkeypatch, has_ubuntus, earlier_name):
    monkeypatch.setattr(bubblewrap, "is_restricted_by_apparmor", lambda: True)
    monkeypatch.setattr(bubblewrap, "_PROFILES", profiles := tmp_path / "profiles")
    profiles.mkdir()
    (loaded := tmp_path / "loaded").mkdir()
    for file, name in (("bwrap-userns-restrict", "bwrap" * has_ubuntus), ("lucid-bwrap", earlier_name)):
        for path in (profiles / file, loaded / name) if name else ():
            path.write_text(f"profile {name} /usr/bin/bwrap {{}} # {file}")
    command = re.search("`(.*)`", bubblewrap.namespace_remedy())[1]
    subprocess.run(["sh", "-c", KERNEL + command], cwd=tmp_path, check=True)
    [file] = profiles.iterdir()
    assert file.name == ("bwrap-userns-restrict" if has_ubuntus else "lucid-bwrap")
    assert {path.name: path.read_text() for path in loaded.iterdir()} == {"bwrap": file.read_text()}
