"""A backup lists the targets of stages that it does not contain."""

from pathlib import Path

from headworks.config import load
from headworks.operations.backup.report import Report
from headworks.operations.backup.stage_targets import report_stage_targets

PLATFORM = """
platform: p
topics: {readings: {}}
stages:
  table: {from: readings, to: "sqlite:rows.db?table=rows"}
  archive: {from: readings, to: "parquet:${root_dir}/archive"}
  saved: {from: readings, to: "parquet:${home}/volumes"}
"""


def test_targets_outside_the_saved_trees_are_expected_omissions(tmp_path: Path) -> None:
    (tmp_path / "platform.yaml").write_text(PLATFORM)
    (tmp_path / "rows.db").touch()
    for name in ("archive", "home/volumes"):
        (tmp_path / name).mkdir(parents=True)
    report = Report()
    report_stage_targets(tmp_path / "home", load(tmp_path).spec, [str(tmp_path / "home")], report)
    assert [Path(omission.name).name for omission in report.omitted] == ["archive", "rows.db"]
    assert report.is_complete
