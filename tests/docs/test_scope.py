"""The entry pages state the supported platform and separate user and contributor documentation."""

import re
import tomllib

import pytest

from support.docs import ROOT


def test_linux_requirement_is_documented() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    assert "Operating System :: POSIX :: Linux" in project["classifiers"]
    assert "You need Linux" in (ROOT / "README.md").read_text(encoding="utf-8")
    assert "Linux only" in (ROOT / "docs/known-flaws.md").read_text(encoding="utf-8")


@pytest.mark.parametrize(
    "path",
    [
        "README.md",
        "docs/index.md",
        "mkdocs.yml",
        "pyproject.toml",
        "Dockerfile",
        "scripts/artifacts/debian/control",
        "src/headworks/__init__.py",
        "src/headworks/cli/main.py",
    ],
)
def test_the_description_is_the_same_everywhere(path: str) -> None:
    text = " ".join((ROOT / path).read_text(encoding="utf-8").lower().split())
    assert "collects readings from devices, keeps their history, raises alarms and reports totals" in text
    assert "supervises, schedules and deploys the programs around them" in text


def test_user_and_contributor_pages_are_separate() -> None:
    linked = re.findall(r"\]\((contributors/[^)#]*)", (ROOT / "docs/index.md").read_text(encoding="utf-8"))
    assert linked == ["contributors/index.md"]


def measured(*first_cells: str) -> list[str]:
    """The remaining cells of the first row in the benchmarks that begins with these, without their ranges."""
    start = f"| {' | '.join(first_cells)} |"
    row = next(line for line in (ROOT / "docs/benchmarks.md").read_text().splitlines() if line.startswith(start))
    return [cell.partition(" (")[0].strip() for cell in row.removeprefix(start).rstrip("|").split("|")]


def headline_figures() -> list[tuple[str, str]]:
    """The figure of Headworks and that of its peer, for each row of the README's table."""
    cpu, memory = measured("CPU, % of a core"), measured("PSS in the second half, MB")
    alarm, modbus = measured("reading to alarm, median, s"), measured("Modbus")
    stored, decimals = measured("365", "bytes per reading"), measured("365", "with `numbers=decimal`")
    trend, report = measured("365", "whole UTC days"), measured("31 days of 200 meters")
    load, writes = measured("load 12,960,000 rows"), measured("write, 1 KB, both sync")
    disk, loop_disk = measured("plant", "Headworks"), measured("plant", "plain loop")
    flash = measured("plant", "Headworks, `commit_interval: 10s`")
    restart = measured("restart after SIGKILL, p50")
    return [
        (f"{cpu[0]} % of a core, {memory[0]} MB", f"a plain Python loop: {cpu[1]} %, {memory[1]} MB"),
        (f"{alarm[0]} s", f"the loop: {alarm[1]} s"),
        (f"{disk[4]} GB; {flash[4]} with `commit_interval: 10s`", f"the loop: {loop_disk[4]} GB"),
        (f"{modbus[1]} µs", f"Telegraf: {modbus[2]} µs"),
        (f"{stored[1]} bytes; {decimals[1]} with `numbers=decimal`", f"VictoriaMetrics: {stored[3]} bytes"),
        (trend[0], f"VictoriaMetrics: {trend[1]}"),
        (report[0], f"pandas: {report[4]}"),
        (load[0], f"DuckDB: {load[1]}"),
        (f"{writes[2]} MB/s", f"Apache Kafka: {writes[3]} MB/s"),
        (restart[1], f"runit: {restart[5]}"),
    ]


def test_readme_figures_match_the_benchmarks() -> None:
    section = (ROOT / "README.md").read_text().partition("## Performance")[2].partition("\n## ")[0]
    _, *rows = re.findall(r"^\| .+ \| (.+) \| (.+) \|$", section, re.MULTILINE)
    assert rows == headline_figures()
