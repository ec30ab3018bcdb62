"""Mutants of the cron modules with one bug each, to prove that the oracle detects errors."""

import importlib
import importlib.util
import sys
from pathlib import Path

import headworks
from support.time_oracle import Engine

MODULES = ("schedules/clock_change.py", "schedules/cron_expression.py", "schedules/zones.py", "schedules/cron_times.py")

# name: module, original code, replacement
MUTANTS = {
    "repeated hour runs again": (
        "schedules/zones.py",
        'before > offset and fold == "first"',
        'before > offset and fold == "never"',
    ),
    "second time is the first": (
        "schedules/zones.py",
        'after < offset and fold == "second"',
        'after < offset and fold == "never"',
    ),
    "first valid instant twice": ("schedules/zones.py", "        low += 1\n", ""),
    "last instant before is the first after": (
        "schedules/zones.py",
        "yield Span(end - 1, high",
        "yield Span(end, high",
    ),
    "a gap swallows its jobs": (
        "schedules/zones.py",
        'before < offset and gap == "run_after"',
        'before < offset and gap == "never"',
    ),
    "an hour is passed over": (
        "schedules/cron_times.py",
        "later = table.hours >> hour + 1",
        "later = table.hours >> hour + 1 & ~1",
    ),
    "a minute too many is counted": (
        "schedules/cron_times.py",
        "(1 << minute) - 1).bit_count() * seconds",
        "(2 << minute) - 1).bit_count() * seconds",
    ),
    "previous sees too far": ("schedules/cron_times.py", "min(high, at + offset + 1)", "high"),
    "what comes twice is never told": (
        "schedules/cron_times.py",
        'before > offset and fold != "both"',
        'before > offset and fold == "never"',
    ),
    "a missing hour is a loss for each job": ("schedules/cron_times.py", "if is_lost and after", "if after"),
    "day and weekday must both match": (
        "schedules/cron_expression.py",
        'day[0] in "*?" or weekday[0] in "*?"',
        'day[0] in "*?" or weekday[0] in "*?" or True',
    ),
    "only a wildcard minute follows elapsed time": (
        "schedules/cron_expression.py",
        'minute[0] == "*" or hour[0] == "*"',
        'minute[0] == "*"',
    ),
    "no fifth weekday": ("schedules/cron_expression.py", "for week in range(5)", "for week in range(4)"),
    "a working day nearest to Saturday the 1st is the 2nd": (
        "schedules/cron_expression.py",
        "else day + 2",
        "else day + 1",
    ),
    "February has 29 days every other year": ("schedules/cron_expression.py", "year % 4 == 0", "year % 2 == 0"),
}


def mutant(name: str, folder: Path) -> Engine:
    """Load the engine with one bug as separate modules. Call `forget` afterwards."""
    package = "mutant" + str(list(MUTANTS).index(name))
    module, right, wrong = MUTANTS[name]
    source = Path(headworks.__file__).parent
    for path in MODULES:
        text = (source / path).read_text()
        if path == module:
            assert text.count(right) == 1, f"'{right}' is to stand in {path} exactly once"
            text = text.replace(right, wrong)
        copy = folder / package / path
        copy.parent.mkdir(parents=True, exist_ok=True)
        (copy.parent / "__init__.py").touch()
        copy.write_text(text.replace("headworks.", f"{package}."))
    (folder / package / "__init__.py").touch()
    spec = importlib.util.spec_from_file_location(package, folder / package / "__init__.py")
    assert spec is not None
    sys.modules[package] = importlib.util.module_from_spec(spec)
    schedules = f"{package}.schedules"
    return Engine(
        importlib.import_module(f"{schedules}.cron_expression"), importlib.import_module(f"{schedules}.cron_times")
    )


def forget(name: str) -> None:
    package = "mutant" + str(list(MUTANTS).index(name))
    for module in [key for key in sys.modules if key.split(".")[0] == package]:
        del sys.modules[module]
