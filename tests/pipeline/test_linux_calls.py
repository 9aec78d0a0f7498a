"""The calls behave alike in a Python that has them and in one that was built without them."""

import os
import select
import signal
import subprocess

import pytest

from pipeline.linux_calls import forbid_shrinking, memfd_create, pidfd_open, pidfd_send_signal


@pytest.fixture(params=["as built", "without the calls"], autouse=True)
def python(request, monkeypatch):
    if request.param == "without the calls":
        for module, name in ((os, "memfd_create"), (os, "pidfd_open"), (signal, "pidfd_send_signal")):
            monkeypatch.delattr(module, name, raising=False)


def test_file_in_memory_is_not_inherited_and_can_be_sealed():
    with open(memfd_create("picture", is_sealable=True), "w+b", buffering=0) as file:
        file.write(b"pixels")
        forbid_shrinking(file.fileno())
        assert not os.get_inheritable(file.fileno())
        assert os.readlink(f"/proc/self/fd/{file.fileno()}") == "/memfd:picture (deleted)"
        with pytest.raises(PermissionError):
            file.truncate(1)
        file.truncate(100)


def test_process_is_signalled_and_awaited_through_its_descriptor():
    with subprocess.Popen(["sleep", "60"]) as process, open(pidfd_open(process.pid), "rb", buffering=0) as pidfd:
        assert not os.get_inheritable(pidfd.fileno())
        assert select.select([pidfd], [], [], 0)[0] == []
        pidfd_send_signal(pidfd.fileno(), signal.SIGTERM)
        assert select.select([pidfd], [], [], 60)[0] == [pidfd]
        assert process.wait() == -signal.SIGTERM
        with pytest.raises(ProcessLookupError):
            pidfd_send_signal(pidfd.fileno(), signal.SIGTERM)
