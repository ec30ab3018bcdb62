"""Reads pytest's XML report, including the properties that tests/support/costs.py adds to each test."""

import xml.etree.ElementTree as ET
from dataclasses import dataclass, field
from pathlib import Path

FAILURE_LINES = 8  # of each failure in the final summary
LINE_LENGTH = 300


@dataclass(frozen=True, slots=True)
class Failure:
    """A failed test. `node_id` is empty if its module could not be imported."""

    node_id: str
    summary: str


@dataclass(frozen=True, slots=True)
class Cost:
    """The resources that tests of one file used."""

    file: str
    cpu_s: float
    wall_s: float
    platform_starts: int


@dataclass(slots=True)
class Result:
    """The outcome of a run. `flaky` tests failed, then passed a rerun. `problems` are other reasons to fail."""

    passed: list[str] = field(default_factory=list)
    failures: list[Failure] = field(default_factory=list)
    flaky: list[Failure] = field(default_factory=list)
    skipped: list[str] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)
    costs: list[Cost] = field(default_factory=list)

    def add(self, part: Result) -> None:
        """Add the result of one pytest process."""
        self.passed += part.passed
        self.failures += part.failures
        self.flaky += part.flaky
        self.skipped += part.skipped
        self.problems += part.problems
        self.costs += part.costs

    def __str__(self) -> str:
        totals = f"{len(self.passed)} passed, {len(self.failures)} failed, {len(self.skipped)} skipped"
        return f"{totals}, {len(self.flaky)} flaky" if self.flaky else totals


def read_report(report: Path) -> Result:
    """Return the outcomes in a report. A missing or truncated report is a problem."""
    try:
        cases = list(ET.parse(report).iter("testcase"))
    except OSError, ET.ParseError:
        return Result(problems=["pytest wrote no report"])
    result = Result()
    for case in cases:
        name = f"{case.get('classname')}.{case.get('name')}"
        properties = {entry.attrib["name"]: entry.attrib["value"] for entry in case.iter("property")}
        node_id = properties.get("node_id", "")
        if errors := [child for child in case if child.tag in {"failure", "error"}]:
            result.failures.append(Failure(node_id, _summary(name, errors[0])))
        elif case.find("skipped") is not None:
            result.skipped.append(name)
        else:
            result.passed.append(node_id)
        if "cpu_s" in properties:
            cost = Cost(
                node_id.partition("::")[0],
                cpu_s=float(properties["cpu_s"]),
                wall_s=float(case.attrib["time"]),
                platform_starts=int(properties["platform_starts"]),
            )
            result.costs.append(cost)
    return result


def _summary(name: str, error: ET.Element) -> str:
    """Return the name of a failed test, pytest's message, and where it was raised."""
    lines = [*error.get("message", "").splitlines()[:FAILURE_LINES], *(error.text or "").splitlines()[-1:]]
    return "\n    ".join([name, *(line[:LINE_LENGTH] for line in lines)])
