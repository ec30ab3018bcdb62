"""`hw service exec` finds the recipe's files, as in 0.2.0, and those of the current directory, as in 0.3.0."""

from pathlib import Path

import pytest

from headworks.cli.commands.exec_command import resolve_unit_file


def test_a_path_falls_back_to_the_directory_of_the_recipe(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    recipe = tmp_path / "recipe"
    (recipe / "conf").mkdir(parents=True)
    for path in (recipe / "own.sql", recipe / "both.sql", tmp_path / "both.sql"):
        path.touch()
    monkeypatch.chdir(tmp_path)
    for option, name in (("", "own.sql"), ("--file=", "own.sql"), ("", "conf/"), ("--config=", "./conf")):
        assert resolve_unit_file(option + name, str(recipe)) == f"{option}{recipe}/{name}"
    for word in ("both.sql", "--file=both.sql", "--file=new.sql", "conf", "./", "--quiet", "--file=", "", "/"):
        assert resolve_unit_file(word, str(recipe)) == word
