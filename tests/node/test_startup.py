"""What each process imports at start-up, and that nothing else changes for the garbage collector or dataclasses."""

import copy
import dataclasses
import gc
import inspect
import pprint
import subprocess
import sys
from types import ModuleType

import pytest

from node.runtime.startup import permanent_imports


@pytest.mark.parametrize("imports", [False, True])
def test_only_a_block_that_imports_exempts_objects(imports, monkeypatch):
    frozen = []
    monkeypatch.setattr(gc, "freeze", lambda: frozen.append(True))
    with permanent_imports():
        assert not gc.isenabled()
        if imports:
            monkeypatch.setitem(sys.modules, "newly_imported", ModuleType("newly_imported"))
    assert gc.isenabled()
    assert len(frozen) == imports


def test_collector_resumes_after_a_failed_import():
    with pytest.raises(ImportError), permanent_imports():
        __import__("no_such_module")
    assert gc.isenabled()


def define_points():
    @dataclasses.dataclass(frozen=True, slots=True, order=True)
    class Point:
        """A point."""

        x: int
        y: list = dataclasses.field(default_factory=list, hash=False)

    class Named(Point):
        def __init__(self, x):
            super().__init__(x)

    return Point, Named


def behaviour(point, named):
    first = named(1)  # a subclass is the first to use the methods
    with pytest.raises(dataclasses.FrozenInstanceError):
        first.x = 2
    with pytest.raises(TypeError) as missing:
        point()
    wide = point(1, list(range(40)))
    return (
        (repr(first), pprint.pformat(wide), str(inspect.signature(point)), str(missing.value)),
        (first == named(1), first == point(1), point(1) < point(2), hash(first), copy.copy(wide) == wide),
        dataclasses.astuple(dataclasses.replace(wide, x=3)),
    )


def test_dataclasses_defined_at_start_up_behave_like_all_others():
    with permanent_imports(), permanent_imports():
        point, named = define_points()
    assert behaviour(point, named) == behaviour(*define_points())
    assert inspect.isfunction(vars(point)["__init__"]), "a method that was used has no overhead"
    assert inspect.isfunction(vars(define_points()[0])["__eq__"]), "the block leaves nothing behind"


@pytest.mark.component
@pytest.mark.parametrize(
    ("program", "unused"),
    [
        (
            "node.commands.operation.run",
            "Crypto google rlp noise node.daemon.context node.libp2p node.backup.restore consensus.machine.signatory",
        ),
        ("node.web.__main__", "Crypto pycrdt rlp"),
        ("node.tron.worker", "Crypto cryptography importlib.abc"),
    ],
)
def test_a_process_starts_without_the_code_that_it_may_never_use(program, unused):
    probe = f"import sys, {program}; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", probe], text=True).split()
    assert not {*unused.split()} & {*loaded}
