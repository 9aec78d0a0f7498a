"""The OCI image archive: every blob matches its digest, and the same files produce the same image."""

import io
import json
import os
import tarfile
from hashlib import sha256
from pathlib import Path

import pytest

from node.appliance import oci

pytestmark = pytest.mark.component


def build_image(monkeypatch: pytest.MonkeyPatch, names: list[str]) -> tuple[str, bytes]:
    """Build an image from a few files, written in this order. Return its digest and bytes."""

    def fill(root: Path, architecture: str, _package: Path, _python: str) -> None:
        (root / "home/lucid").mkdir(parents=True)
        (root / "tmp").mkdir()
        for name in names:
            (root / name).write_text(f"{name} for {architecture}")
        os.link(root / "a", root / "same")
        (root / "link").symlink_to("a")

    monkeypatch.setattr(oci, "_fill", fill)
    out = io.BytesIO()
    digest = oci.image({"arm64": Path("x"), "amd64": Path("x")}, "3.11", out)
    return digest, out.getvalue()


def test_image_is_reproducible_and_blobs_match_their_digests(monkeypatch: pytest.MonkeyPatch) -> None:
    digest, data = build_image(monkeypatch, ["b", "a", "c"])
    assert (digest, data) == build_image(monkeypatch, ["c", "a", "b"])
    with tarfile.open(fileobj=io.BytesIO(data)) as archive:
        parts = {entry.name: archive.extractfile(entry).read() for entry in archive}
    (both,) = json.loads(parts.pop("index.json"))["manifests"]
    assert digest == both["digest"]
    assert json.loads(parts.pop("oci-layout")) == {"imageLayoutVersion": "1.0.0"}
    assert all(name == f"blobs/sha256/{sha256(part).hexdigest()}" for name, part in parts.items())

    def part(descriptor: dict[str, str]) -> bytes:
        blob = parts[f"blobs/{descriptor['digest'].replace(':', '/')}"]
        assert len(blob) == descriptor["size"]
        return blob

    manifests = json.loads(part(both))["manifests"]
    assert [one["platform"]["architecture"] for one in manifests] == ["amd64", "arm64"]
    for one in manifests:
        manifest = json.loads(part(one))
        config = json.loads(part(manifest["config"]))
        assert config["config"]["User"] == "65532:65532"
        with tarfile.open(fileobj=io.BytesIO(part(manifest["layers"][0]))) as layer:
            files = {entry.name: entry for entry in layer}
            assert layer.extractfile("same").read() == f"a for {config['architecture']}".encode()
        assert sorted(files) == ["a", "b", "c", "home", "home/lucid", "link", "same", "tmp"]
        assert {name for name, entry in files.items() if entry.uid} == {"home/lucid"}
