"""Only one `python -m tests.desktops gnome` runs in a checkout."""

from tests.desktops import __main__ as command


def test_second_desktop_is_refused_while_the_first_is_starting(tmp_path, monkeypatch, capsys):
    codes = []

    async def start_another(*_options):
        codes.append(command.main())

    monkeypatch.setattr("sys.argv", ["desktops", "gnome"])
    monkeypatch.setattr(command, "FOLDER", tmp_path)
    monkeypatch.setattr(command, "CONTROL", tmp_path / "control")
    monkeypatch.setattr(command, "find_root", lambda: tmp_path)
    monkeypatch.setattr(command, "serve", start_another)
    assert (command.main(), command.main(), codes) == (0, 0, [3, 3])
    assert "already running" in capsys.readouterr().err
