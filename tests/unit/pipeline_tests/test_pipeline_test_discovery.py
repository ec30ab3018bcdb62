"""`hw test` runs every test file of a configuration."""

import json
from pathlib import Path

import pytest

from headworks.cli.main import main

PLATFORM = "version: 2\nplatform: plant\ntopics: {raw: {}}\nstages: {copy: {from: raw, to: copy}}\n"
TEST = "tests: {%s: {input: {raw: [{value: {n: 1}}]}, expect: {copy: [{value: {n: %d}}]}}}"


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HEADWORKS_HOME", str(tmp_path / "home"))
    Path("platform.yaml").write_text(PLATFORM)
    Path("a.hwtest.yaml").write_text(TEST % ("passing", 1))


def write_failing_test(name: str) -> None:
    Path(name).parent.mkdir(parents=True, exist_ok=True)
    Path(name).write_text(TEST % ("failing", 2))


@pytest.mark.parametrize("name", ["b.hwtest.yml", "tests/b.hwtest.yml", "tests/x/b.hwtest.yaml", "x/b.hwtest.yaml"])
def test_a_failing_file_is_not_skipped(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    write_failing_test(name)
    for arguments, expected in (([], ["passing", "failing"]), ([name], ["failing"])):
        assert main(["test", "--json", *arguments]) == 1
        assert [test["name"] for test in json.loads(capsys.readouterr().out)["tests"]] == expected


def test_the_files_of_editors_and_other_configurations_are_not_run() -> None:
    for name in (".#b.hwtest.yaml", ".git/b.hwtest.yaml", "shop/b.hwtest.yaml", "shop/tests/b.hwtest.yaml"):
        write_failing_test(name)
    Path("shop/app.yaml").write_text("app: shop\n")
    assert main(["test"]) == 0
