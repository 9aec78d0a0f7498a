"""The limit on cyclomatic complexity holds for the source, and its check sees every kind of function."""

import pytest

from tools.complexity import COMPLEXITY_MAX, main, too_complex


def test_no_function_is_too_complex(capsys):
    assert main() == 0, capsys.readouterr().out


@pytest.mark.parametrize("enclosure", ["if True:", "class A:", "def outer():"])
def test_function_above_the_limit_is_reported(enclosure):
    def names(operands):
        source = f"{enclosure}\n  def f(x): return {' or '.join(['x'] * operands)}"
        return [function.name for function in too_complex(source)]

    assert (names(COMPLEXITY_MAX), names(COMPLEXITY_MAX + 1)) == ([], ["f"])
