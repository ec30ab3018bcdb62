"""scripts/stages.py reports every kind of failure. Each is provoked in a small copy of the project."""

import importlib.util
import os
import shutil
import signal
import subprocess
import sys
from dataclasses import replace
from pathlib import Path
from types import ModuleType

import psutil
import pytest

from support.processes import alive, end, started
from support.waiting import wait_for

ROOT = Path(__file__).resolve().parents[3]
COSTS_HEADER = "file\tgate_cpu_s\tshard\tshard_cpu_s\tshard_wall_s\n"


@pytest.fixture
def stages(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> ModuleType:
    """The script, in a project whose only tests are those that a test writes."""
    # Else its pytest would delete the temporary files of earlier stages when it ends, which can take minutes.
    monkeypatch.setenv("PYTEST_DEBUG_TEMPROOT", str(tmp_path))
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    (tmp_path / "scripts").mkdir()
    (tmp_path / "tests" / "wire").mkdir(parents=True)
    (tmp_path / "pytest.ini").write_text(
        f"[pytest]\npythonpath = {ROOT / 'tests'}\n"
        "addopts = --import-mode=importlib -p support.costs -p support.ordering -p xdist -p timeout\n"
    )
    (tmp_path / "tests" / "skips.txt").write_text("# pattern, reason\ntests.wire.*test_known no such hardware\n")
    (tmp_path / "docs").mkdir()
    for name in ("tests/quick.txt", "tests/gate.txt", "tests/subjects.txt", "docs/guarantees.md"):
        (tmp_path / name).touch()
    (tmp_path / "tests/costs.tsv").write_text(COSTS_HEADER)
    for script in (ROOT / "scripts").glob("*.py"):
        shutil.copy(script, tmp_path / "scripts")
    spec = importlib.util.spec_from_file_location("stages_copy", tmp_path / "scripts/stages.py")
    assert spec and spec.loader
    module = importlib.util.module_from_spec(spec)
    sys.modules["stages_copy"] = module  # dataclasses look their module up
    spec.loader.exec_module(module)
    module.STAGES = tuple(replace(stage, tests_min=0, pool=replace(stage.pool, processes=1)) for stage in module.STAGES)
    write(module, "open('downloaded', 'w').close()\n", "support/downloads.py")
    return module


def write(stages: ModuleType, text: str, file: str = "wire/test_it.py") -> None:
    path = stages.ROOT / "tests" / file
    path.parent.mkdir(exist_ok=True)
    path.write_text("import pytest, time\n" + text)


def last_line(capfd: pytest.CaptureFixture[str]) -> str:
    return capfd.readouterr().out.splitlines()[-1]


def test_the_gate_passes_when_tests_pass(stages: ModuleType, capfd: pytest.CaptureFixture[str]) -> None:
    write(stages, "def test_a(): pass\ndef test_b(): pass\n")
    assert stages.main(["wire"]) == 0
    assert last_line(capfd) == "2 passed, 0 failed, 0 skipped"


def test_tests_can_send_ctrl_c_also_in_the_background(stages: ModuleType) -> None:
    """A shell makes background commands and their children ignore SIGINT."""
    write(stages, "import signal\ndef test_a(): assert signal.getsignal(2) is signal.default_int_handler\n")
    before = signal.signal(signal.SIGINT, signal.SIG_IGN)
    try:
        assert stages.main(["wire"]) == 0
    finally:
        signal.signal(signal.SIGINT, before)


def test_the_gate_fails_when_a_test_or_its_setup_fails(stages: ModuleType, capfd: pytest.CaptureFixture[str]) -> None:
    write(
        stages,
        "def test_a(): assert 0, 'too few'\n"
        "@pytest.fixture\ndef broken(): raise OSError('no room')\n"
        "def test_b(broken): pass\ndef test_c(): pass\n",
    )
    assert stages.main(["wire"]) == 1
    assert capfd.readouterr().out.splitlines()[-8:] == [
        "FAILURE tests.wire.test_it.test_a",
        "    AssertionError: too few",
        "    assert 0",
        "    tests/wire/test_it.py:2: AssertionError",
        "FAILURE tests.wire.test_it.test_b",
        '    failed on setup with "OSError: no room"',
        "    tests/wire/test_it.py:4: OSError",
        "1 passed, 2 failed, 0 skipped",
    ]


def test_the_gate_fails_when_a_stage_runs_no_test(stages: ModuleType) -> None:
    assert stages.main(["wire"]) == 1
    write(stages, "")
    assert stages.main(["wire"]) == 1


def test_the_gate_fails_when_a_file_cannot_be_read(stages: ModuleType) -> None:
    write(stages, "this is no python\n")
    assert stages.main(["wire"]) == 1


def test_only_unlisted_skips_in_ci_fail_the_gate(stages: ModuleType, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("CI", raising=False)
    write(stages, "def test_a(): pass\ndef test_known(): pytest.skip('x')\n")
    assert stages.main(["wire"]) == 0
    monkeypatch.setenv("CI", "true")
    assert stages.main(["wire"]) == 0
    write(stages, "def test_a(): pass\ndef test_news(): pytest.skip('x')\n")
    assert stages.main(["wire"]) == 1


def test_a_hung_run_is_stopped(stages: ModuleType, capfd: pytest.CaptureFixture[str]) -> None:
    write(stages, "def test_a():\n    time.sleep(600)\n")
    stages.SILENCE_S_MAX = 0
    assert stages.main(["wire"]) == 1
    assert "PROBLEM fast: hung" in capfd.readouterr().out


FAILS_ONCE = """
import os

def test_steady():
    pass

@pytest.mark.parametrize("number", range({count}))
def test_race(number):
    if not os.path.exists(f"ran-{{number}}"):
        os.mkdir(f"ran-{{number}}")
        raise OSError("lost the race")
    {then}
"""


def test_the_gate_reruns_three_failures_and_reports_them_as_flaky(stages, capfd) -> None:
    write(stages, FAILS_ONCE.format(count=3, then="pass"), "system/test_it.py")
    assert stages.main(["--all", "system"]) == 0
    output = capfd.readouterr().out
    assert "FLAKY tests.system.test_it.test_race[2]\n    OSError: lost the race" in output
    assert output.endswith("1 passed, 0 failed, 0 skipped, 3 flaky\n")


@pytest.mark.parametrize(
    ("command", "count", "then"),
    [
        ("system --all", 4, "pass"),
        ("system --all", 1, "assert False"),
        ("system --all", 1, "pytest.skip()"),
        ("system --all --no-rerun", 1, "pass"),
        ("system --all --nightly", 1, "pass"),
        ("system", 1, "pass"),
        ("wire --all", 1, "pass"),
    ],
)
def test_failures_that_do_not_qualify_as_flaky_fail_the_gate(stages, capfd, command, count, then) -> None:
    write(stages, FAILS_ONCE.format(count=count, then=then), f"{command.split()[0]}/test_it.py")
    assert stages.main(command.split()) == 1
    assert last_line(capfd) == f"1 passed, {count} failed, 0 skipped"


BURNS_CPU = """
import subprocess, sys
from support import costs

def test_a():
    costs.count_platform_start()
    subprocess.run([sys.executable, "-c", "import time\\nwhile time.process_time() < 0.4: pass"])
"""


def test_costs_are_recorded_per_file(stages) -> None:
    write(stages, "def test_a(): pass\n", "wire/test_cheap.py")
    write(stages, BURNS_CPU, "wire/test_expensive.py")
    assert stages.main(["wire"]) == 0
    _, expensive, cheap = map(str.split, (stages.ROOT / "build/tests/costs.tsv").read_text().splitlines())
    assert float(expensive[0]) >= 0.3 and expensive[2:] == ["1", "1", "tests/wire/test_expensive.py"]
    assert cheap[2:] == ["0", "1", "tests/wire/test_cheap.py"]


def test_the_gate_kills_leftover_processes(stages: ModuleType, capfd: pytest.CaptureFixture[str]) -> None:
    write(
        stages, "def test_a():\n    import subprocess\n    subprocess.Popen(['sleep', '987'], start_new_session=True)\n"
    )
    assert stages.main(["wire"]) == 0
    assert "killed processes leaked by tests" in capfd.readouterr().out


MEETS = """
from pathlib import Path

def test_meets_the_other():
    Path("{own}").touch()
    while not Path("{other}").exists():
        time.sleep(0.01)
    time.sleep(0.5)
    Path("{own}").unlink()
"""
ALONE = """
@pytest.mark.alone
def test_is_alone():
    assert not Path("one").exists() and not Path("two").exists()
"""


def test_files_run_in_parallel_and_marked_tests_alone(stages: ModuleType, capfd: pytest.CaptureFixture[str]) -> None:
    stages.STAGES = (stages.Stage("faults", stages.Pool("faults", processes=2, is_end_to_end=True)),)
    write(stages, MEETS.format(own="one", other="two"), "faults/test_one.py")
    write(stages, MEETS.format(own="two", other="one") + ALONE, "faults/test_two.py")
    assert stages.main(["faults", "--", "--timeout=60"]) == 0
    assert last_line(capfd) == "3 passed, 0 failed, 0 skipped"


def test_nightly_tests_run_with_the_seeds_of_the_day(
    stages: ModuleType, capfd: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("TEST_SEED", raising=False)
    monkeypatch.setenv("LOG_KILLS", "7")
    text = "import os\ndef test_a(): pass\n@pytest.mark.slow\ndef test_b():\n"
    write(stages, text + "    assert int(os.environ['TEST_SEED']) > 0 and os.environ['LOG_KILLS'] == '7'\n")
    assert stages.main(["wire", "--ci"]) == 0
    assert last_line(capfd) == "1 passed, 0 failed, 0 skipped"
    assert stages.main(["wire", "--nightly"]) == 0
    output = capfd.readouterr().out
    assert output.splitlines()[-1] == "2 passed, 0 failed, 0 skipped" and "TEST_SEED=" in output.splitlines()[0]


def test_a_small_nightly_run_uses_the_default_sizes(
    stages: ModuleType, capfd: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("LOG_KILLS", raising=False)
    write(stages, "import os\n@pytest.mark.slow\ndef test_b(): assert 'LOG_KILLS' not in os.environ\n")
    assert stages.main(["wire", "--nightly", "--small"]) == 0
    assert last_line(capfd) == "1 passed, 0 failed, 0 skipped"
    assert stages.main(["wire", "--nightly"]) == 1


def test_nightly_runs_have_a_longer_timeout(stages: ModuleType, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("PYTEST_TIMEOUT", raising=False)
    with (stages.ROOT / "pytest.ini").open("a") as settings:
        settings.write("timeout = 0.2\n")
    write(stages, "def test_a(): time.sleep(1)\n")
    assert [stages.main(["wire"]), stages.main(["wire", "--nightly"])] == [1, 0]


def test_the_gate_fails_in_ci_below_the_minimum_test_count(stages, monkeypatch, capfd) -> None:
    write(stages, "def test_a(): pass\ndef test_known(): pytest.skip('x')\n")
    write(stages, "def test_a(): pass\n", "unit/test_it.py")
    pool = stages.Pool("fast")
    stages.STAGES = (stages.Stage("wire", pool, tests_min=2), stages.Stage("unit", pool, tests_min=1))
    monkeypatch.setenv("CI", "true")
    assert stages.main(["wire", "unit"]) == 1
    assert [line for line in capfd.readouterr().out.splitlines() if line.startswith("PROBLEM")] == [
        "PROBLEM wire: 1 tests ran, but scripts/suite.py requires 2; skipped: tests.wire.test_it.test_known"
    ]
    assert stages.main(["wire", "--", "-k", "test"]) == 0


def test_the_longest_file_begins_first(stages: ModuleType) -> None:
    write(stages, "from pathlib import Path\ndef test_a(): assert Path('begun').exists()\n", "system/test_a.py")
    write(stages, "from pathlib import Path\ndef test_b(): Path('begun').touch()\n", "system/test_b.py")
    (stages.ROOT / "tests/costs.tsv").write_text(f"{COSTS_HEADER}tests/system/test_b.py\t-\t1\t1\t9\n")
    assert stages.main(["system"]) == 0


def test_a_failure_is_shown_before_its_stage_ends(stages, monkeypatch, capfd) -> None:
    monkeypatch.setenv("PYTHONPATH", str(ROOT / "tests"))
    shutil.copy(ROOT / "tests/conftest.py", stages.ROOT / "tests")
    sees = "def test_b(): assert 'test_a\\nE   OSError: no room' in open('build/tests/fast.log').read()\n"
    write(stages, f"def test_a(): raise OSError('no room')\n{sees}")
    assert stages.main(["wire"]) == 1
    assert last_line(capfd) == "1 passed, 1 failed, 0 skipped"


def test_an_unknown_stage_is_refused(stages: ModuleType) -> None:
    with pytest.raises(SystemExit) as caught:
        stages.main(["unti"])
    assert caught.value.code == 2


@pytest.mark.slow
def test_a_quick_run_covers_the_selection_and_all_covers_the_rest(
    stages: ModuleType, capfd: pytest.CaptureFixture[str]
) -> None:
    stages.STAGES = (stages.Stage("wire", stages.Pool("fast")), stages.Stage("system", stages.Pool("slow")))
    write(stages, "def test_a(): pass\ndef test_needs_root(): assert 0\n")
    write(stages, "def test_journey(): pass\ndef test_slow(): assert 0\n", "system/test_it.py")
    selection = "system/test_it.py::*journey  # a feature\n!wire/test_it.py::*_root\n"
    (stages.ROOT / "tests/quick.txt").write_text(selection)
    assert stages.main([]) == 0
    *_, hint, totals = capfd.readouterr().out.splitlines()
    assert "./test --all" in hint and totals == "2 passed, 0 failed, 0 skipped"
    assert not (stages.ROOT / "tests/downloaded").exists()
    for argument, passed, failed in (("--all", 2, 2), ("--fast", 1, 0), ("wire", 1, 1), ("--journeys", 1, 0)):
        assert stages.main([argument]) == bool(failed)
        assert last_line(capfd) == f"{passed} passed, {failed} failed, 0 skipped"
    assert (stages.ROOT / "tests/downloaded").exists()


@pytest.mark.parametrize("entry", ["wire/test_it.py::test_renamed", "wire/test_it.py::test_b", "!wire/test_deleted.py"])
def test_a_stale_selection_fails(stages: ModuleType, capfd: pytest.CaptureFixture[str], entry: str) -> None:
    write(stages, "def test_a(): pass\n@pytest.mark.slow\ndef test_b(): pass\n")
    (stages.ROOT / "tests/quick.txt").write_text(entry)
    assert stages.main([]) == 1
    assert f"tests/quick.txt:1: no test matches {entry}" in capfd.readouterr().out


REDUCED = """
from support.sizes import size

def test_size(): open("sizes", "a").write(str(size("ROUNDS", 8, gate=2)))

@pytest.mark.slow
def test_variant(): pass
"""


def test_the_gate_runs_its_selection_and_a_shard_runs_whole_files(stages, capfd, monkeypatch) -> None:
    monkeypatch.setenv("TEST_GATE", "1")  # as when this test itself runs in the gate
    write(stages, REDUCED)
    write(stages, "def test_cited(): pass\ndef test_other(): pass\n", "system/test_it.py")
    (stages.ROOT / "docs/guarantees.md").write_text("[test_cited](../tests/system/test_it.py)")
    (stages.ROOT / "tests/subjects.txt").write_text("pumps tests/system/*\n")
    for command, passed in (("--ci --record", 2), ("--shard 1 --record", 4), ("--subject pumps", 2)):
        assert stages.main(command.split()) == 0
        assert last_line(capfd) == f"{passed} passed, 0 failed, 0 skipped"
    assert (stages.ROOT / "sizes").read_text() == "28"
    assert stages.Budget(stages.Suite(stages.ROOT)).problems() == []


def test_a_change_runs_the_tests_of_its_subject_cheapest_first(stages, capfd) -> None:
    for name in ("pumps_costly", "pumps_quick", "valves"):
        write(stages, f"def test_it(): open('ran', 'a').write('{name} ')\n", f"system/test_{name}.py")
    (stages.ROOT / "tests/subjects.txt").write_text("pumps *pumps*\nvalves *valves*\n")
    costs = "tests/system/test_pumps_costly.py\t-\t1\t50\t50\ntests/system/test_pumps_quick.py\t-\t1\t1\t1\n"
    (stages.ROOT / "tests/costs.tsv").write_text(COSTS_HEADER + costs)
    (stages.ROOT / ".gitignore").write_text("__pycache__\n")
    for command in ("init", "add .", "-c user.name=test -c user.email=test@example.com commit -m base"):
        subprocess.run(["git", *command.split()], cwd=stages.ROOT, check=True, capture_output=True)
    assert stages.main(["--changed", "HEAD"]) == 0
    assert last_line(capfd) == "No test is affected."
    (stages.ROOT / "pumps.py").touch()
    assert stages.main(["--changed", "HEAD"]) == 0
    assert (stages.ROOT / "ran").read_text() == "pumps_quick pumps_costly "
    assert stages.main(["--changed", "missing"]) == 1
    assert "cannot list the changes since missing" in capfd.readouterr().out


@pytest.mark.parametrize("command", ["--shard 0", "--shard 2", "--subject pumps", "--record", "wire --record -- -k a"])
def test_an_invalid_selection_is_refused(stages: ModuleType, command: str) -> None:
    write(stages, "def test_a(): pass\n", "system/test_it.py")
    with pytest.raises(SystemExit) as caught:
        stages.main(command.split())
    assert caught.value.code == 2


def test_an_ordered_file_is_neither_split_nor_reversed(stages: ModuleType) -> None:
    tests = "def test_a(): open('order', 'a').write('{}')\ndef test_b(): open('order', 'a').write('{}')\n"
    write(stages, "pytestmark = pytest.mark.ordered\n" + tests.format(1, 2), "system/test_ordered.py")
    write(stages, tests.format(3, 4), "system/test_unordered.py")
    assert stages.main(["system", "--", "-k", "test_b"]) == 0
    assert stages.main(["system", "--", "--reverse"]) == 0
    assert (stages.ROOT / "order").read_text() == "124" + "1243"


def test_a_test_marked_alone_runs_in_every_stage(stages: ModuleType) -> None:
    write(stages, "def test_a(): pass\n@pytest.mark.alone\ndef test_b(): assert 0\n")
    assert stages.main(["wire"]) == 1


CLEANS_UP = """
import os, pathlib

def test_b():
    try:
        pathlib.Path("pid").write_text(str(os.getpid()))
        time.sleep(600)
    finally:
        pathlib.Path("cleaned").touch()
"""


@pytest.mark.parametrize(
    "name", ["SIGTERM", *(pytest.param(signal_name, marks=pytest.mark.slow) for signal_name in ("SIGINT", "SIGHUP"))]
)
def test_a_signal_ends_the_tests_and_prints_the_totals(stages: ModuleType, name: str) -> None:
    """The tests get time to stop their platforms, which would otherwise keep running."""
    write(stages, "def test_a(): pass\n", "wire/test_a.py")
    shutil.copy(ROOT / "tests/conftest.py", stages.ROOT / "tests")  # its workers leave the process group
    write(stages, CLEANS_UP, "simulation/test_b.py")
    own = {key: value for key, value in os.environ.items() if key != "CI"}  # which wants a number of tests
    # These tests may run under nohup.
    command = ["env", "--default-signal=HUP", sys.executable, "scripts/stages.py", "wire", "simulation"]
    with started(command, cwd=stages.ROOT, env=own, stdout=subprocess.PIPE, text=True) as run:
        pid = int(wait_for(lambda: (stages.ROOT / "pid").exists() and (stages.ROOT / "pid").read_text()))
        tests = psutil.Process(run.pid).children(recursive=True)
        try:
            run.send_signal(signal.Signals[name])
            output, _ = run.communicate(timeout=120)
            assert run.returncode == 1 and "PROBLEM interrupted\n1 passed, 0 failed" in output
            wait_for(lambda: not alive(pid))
        finally:
            end(tests)
    assert (stages.ROOT / "cleaned").exists()
