"""The output of units that are no longer configured can be removed, except while a run is writing."""

from pathlib import Path

from headworks.host.output.output import Output


def write(output: Output, run: str) -> None:
    """Write output as a program would."""
    with output.prepare(run).stdout.open("ab") as file:
        file.write(b"hello\n")


def test_only_the_directory_of_an_ended_run_is_removed(tmp_path: Path) -> None:
    output = Output(tmp_path)
    output.start()
    try:
        for run in ("main/old#1", "main/living#1"):
            write(output, run)
        output.ended("main/old#1").result(60)
        assert output.forget("main/living").result(60) is False
        assert output.forget("main/old").result(60) is True
        units = tmp_path / "runtime/units/main"
        assert [path.name for path in units.iterdir()] == ["living"]
        write(output, "main/old#2")  # the unit is back in the configuration
        output.ended("main/old#2").result(60)
        assert (units / "old/0/log").is_dir()
    finally:
        output.close()
