"""End-to-end CLI workflows on a real platform: everyday use, and the guarantees for scripts."""

import json
import os
import shlex
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

from headworks.cli import main as cli
from headworks.cli.commands import ps as _imported_before_the_user_changes  # noqa: F401
from headworks.cli.main import COMMANDS
from headworks.client import Client
from headworks.client.boot import pid_of
from headworks.client.calls import exchange
from support.cli import HW, SLEEPER, Site, site
from support.processes import alive
from support.sizes import slow_except
from support.waiting import wait_for

UNITS = """
services:
  web: {command: [sh, -c, "echo serving; exec sleep 86400"], ready: spawned, instances: 2}
  db: {command: [sleep, "86400"], ready: spawned, labels: {team: data}}
tasks:
  good: {command: [sh, -c, "echo hello; echo trouble >&2"]}
  bad: {command: [sh, -c, "echo going; exit 3"]}
  slow: {command: [sleep, "86400"]}
"""

TOLD = (("first", "as it was"), ("first", "as it is now"), ("second", "alone"))


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    """One platform for all tests that leave it as they found it."""
    with site() as test_site:
        test_site.up(UNITS)
        yield test_site


def test_up_waits_for_readiness_and_is_idempotent(here: Site) -> None:
    before = {name: unit["pid"] for name, unit in here.units().items()}
    assert {name for name, pid in before.items() if pid} == {"web.1", "web.2", "db"}
    here.hw("up", str(here.folder), "-d").good()
    here.hw("up", "-d").good()
    assert {name: unit["pid"] for name, unit in here.units().items()} == before


def test_commands_support_each_output_format(here: Site) -> None:
    """Every read command has `--json` with a schema, and piped output is not truncated."""
    schemas = {
        "ps": "hw.ps/1",
        "status": "hw.status/1",
        "events": "hw.events/1",
        "requests": "hw.requests/1",
        "next": "hw.next/1",
        "config": "hw.config/1",
        "graph": "hw.graph/1",
        "plan": "hw.plan/1",
        "validate": "hw.validate/1",
        "logs": "hw.logs/1",
        "doctor": "hw.doctor/1",
    }
    for command, schema in schemas.items():
        assert here.hw(command, "--json").json["schema"] == schema, command
    assert here.hw("why", "db", "--json").json["schema"] == "hw.why/1"
    assert here.hw("status", "db", "--json").json["schema"] == "hw.unit/1"
    assert here.hw("ps", "-o", "name").out.split() == [
        "main/bad",
        "main/db",
        "main/good",
        "main/slow",
        "main/web.1",
        "main/web.2",
    ]
    assert [json.loads(line)["name"] for line in here.hw("ps", "web", "-o", "jsonl").out.splitlines()] == ["web", "web"]
    assert "\x1b" not in here.hw("ps").out


def test_json_output_equals_the_api_response(here: Site) -> None:
    status, answer = exchange(str(here.home / "runtime/system/sock"), "GET", "/v1/config")
    assert (status, json.loads(answer)) == (200, here.hw("config", "--json").json)


def test_units_can_be_stopped_started_restarted_and_held(here: Site) -> None:
    """Any unique prefix selects a unit, and a deliberate stop is not an error."""
    pids = {name: here.units()[name]["pid"] for name in ("web.1", "web.2")}
    assert "main/web.1 is stopped" in here.hw("stop", "web.1").good().out
    assert not alive(pids["web.1"]) and alive(pids["web.2"])
    here.hw("status", "web").good()
    here.hw("start", "we").good()
    assert here.units()["web.2"]["pid"] == pids["web.2"], "what runs is left alone"
    here.hw("restart", "web.2").good()
    assert here.units()["web.2"]["pid"] not in (None, pids["web.2"])
    here.hw("hold", "web").good()
    refused = here.hw("start", "web")
    assert (refused.code, "held" in refused.out) == (1, True)
    here.hw("unhold", "web").good()
    assert here.units()["web.1"]["found"] == "ready"


def test_run_follows_a_task_and_exits_with_its_status(here: Site) -> None:
    good, bad = here.hw("run", "good"), here.hw("run", "bad")
    assert (good.code, sorted(good.out.splitlines())) == (0, ["hello", "trouble"])
    assert (bad.code, bad.out, "exited with status 3" in bad.err) == (1, "going\n", True)
    assert here.hw("status", "bad").code == 3
    assert here.hw("logs", "good", "--stderr", "--raw").good().out.splitlines()[-1] == "trouble"


def test_run_can_detach_or_time_out(here: Site) -> None:
    assert here.hw("run", "slow", "--timeout", "0.1").code == 124
    here.until("slow", "ready")
    here.hw("stop", "slow").good()
    here.hw("run", "-d", "slow").good()
    here.until("slow", "ready")
    here.hw("stop", "slow").good()


def test_errors_have_their_own_exit_codes(here: Site) -> None:
    """Covers the table in docs/reference/exit-codes.md."""
    for words, code in (
        (("ps", "nope"), 4),
        (("why", "nope"), 4),
        (("stop",), 2),
        (("nope",), 2),
        (("ps", "--nope"), 2),
        (("logs", "web#1"), 2),
        (("events", "--since", "soon"), 2),
        (("apply", "--plan", "0123"), 7),
        (("logs", "--grep", "("), 2),
        (("explain", "nope"), 4),
        (("doctor", "nope"), 4),
        (("plan", "/nowhere"), 4),
        (("start", "web", "nope"), 4),
        (("store", "get", "nope"), 4),
        (("store", "get", "/a//b"), 2),
        (("store", "ls", "a//b"), 2),
    ):
        done = here.hw(*words)
        assert done.code == code, (words, done)
        assert code == 0 or (done.err and "Traceback" not in done.err), done.err


def _commands() -> Iterator[tuple[str, ...]]:
    """Return all commands except those that follow indefinitely."""
    for name in (name for group in COMMANDS.values() for name in group if name != "up"):
        command = cli.hw.get_command(click.Context(cli.hw), name)
        below = command.commands if isinstance(command, click.Group) else {"": None}
        yield from ((name, *filter(None, [other])) for other in below if other != "watch")


@pytest.mark.parametrize("argument", slow_except(["", "no/such#thing.9", "\udcff\n"], "\udcff\n"))
def test_unusual_arguments_crash_no_command(
    here: Site, argument: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """Each command succeeds or reports an error, without a traceback."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HEADWORKS_HOME", str(here.home))
    before = here.units().keys()
    for words in _commands():
        assert 0 <= cli.main([*words, argument]) < 130, words
    assert here.units().keys() == before


def test_logs_prints_unit_output(here: Site) -> None:
    """The output of several units is merged, and each line is labelled with its unit."""
    wait_for(lambda: here.hw("logs", "web").out.count("serving") >= 2, "both lines")
    lines = here.hw("logs", "web").good().out.splitlines()
    assert {line.partition("|")[0].strip() for line in lines} == {"web.1", "web.2"}
    assert here.hw("logs", "web.1", "--raw", "--tail", "1").good().out == "serving\n"
    assert [line.data for line in Client(here.home).logs(["web.1"], tail=1)] == [b"serving"]
    assert here.hw("logs", "web", "--grep", "nothing like it").good().out == ""
    assert here.hw("logs", "web", "--grep", b"\xff".decode("utf-8", "surrogateescape")).good().out == ""
    assert here.hw("logs", "web", "--until", "2020-01-01").good().out == ""
    assert here.hw("logs", "web.1#1", "--raw").good().out == "serving\n"
    assert "`hw logs 'web.1#1'`" in here.hw("logs", "web#1").err
    never = here.hw("logs", "web.1#99")
    assert (never.code, never.out) == (4, "") and "cannot find the run web.1#99" in never.err


def test_units_are_selected_by_label_and_app(here: Site) -> None:
    assert here.hw("ps", "--label", "team=data", "-o", "name").out.split() == ["main/db"]
    assert here.hw("ps", "-l", "team", "-a", "other", "-o", "name").out == ""
    none = here.hw("ps", "-a", "other").good()
    assert (none.out, "no unit matches" in none.err) == ("", True)
    none = here.hw("logs", "--label", "team=other").good()
    assert (none.out, "no unit matches" in none.err) == ("", True)
    assert "web.1" in here.hw("logs", "--app", "main").good().out


def test_a_unit_that_never_ran_has_empty_output(here: Site) -> None:
    here.write(UNITS + "  unused: {command: [sleep, 1]}\n")
    here.hw("apply").good()
    assert here.hw("logs", "unused").good().out == ""
    here.write(UNITS)
    here.hw("apply").good()


def test_a_broken_pipe_is_not_an_error(here: Site) -> None:
    script = f"set -o pipefail; {HW} ps | true && {HW} events --json | true"
    done = subprocess.run(["bash", "-c", script], env=here.environment(), capture_output=True, text=True, check=False)
    assert done.returncode == 0 and done.stderr == ""


def test_apply_executes_exactly_the_plan(here: Site) -> None:
    """A plan gives a reason for each unit, a concurrent change is a conflict, and an invalid file changes nothing."""
    assert here.hw("plan", "--detailed-exitcode").code == 0
    pids = {name: unit["pid"] for name, unit in here.units().items()}
    here.write(UNITS.replace("ready: spawned, labels", "ready: spawned, env: {LOG: debug}, labels"))
    planned = here.hw("plan", "--detailed-exitcode", "--json")
    assert planned.code == 10
    steps = {change["unit"]: change["step"] for change in planned.json["changes"]}
    assert (steps["main/db"], steps["main/web"]) == ("restart", "none")
    token = planned.json["token"]
    here.write(UNITS.replace("ready: spawned, labels", "ready: spawned, env: {LOG: info}, labels"))
    assert here.hw("apply", "--plan", token).code == 7
    here.write("services: {db: {comand: [x]}}\n")
    invalid = here.hw("apply")
    assert invalid.code == 2 and "platform.yaml:3" in invalid.err and "nothing was changed" in invalid.err
    assert {name: unit["pid"] for name, unit in here.units().items()} == pids
    here.write(UNITS.replace("ready: spawned, labels", "ready: spawned, env: {LOG: debug}, labels"))
    here.hw("apply", "--plan", token).good()
    wait_for(lambda: here.units()["db"]["pid"] not in (None, pids["db"]), "the restart of db")
    assert here.units()["web.1"]["pid"] == pids["web.1"]
    here.write(UNITS)
    here.hw("apply").good()
    here.until("db", "ready")


def test_shell_completion_offers_current_units(here: Site) -> None:
    words = {"_HW_COMPLETE": "bash_complete", "COMP_WORDS": "hw why w", "COMP_CWORD": "2"}
    assert here.hw(env=words).out.splitlines() == ["plain,web", "plain,web.1", "plain,web.2"]
    for shell in ("bash", "zsh", "fish"):
        assert "_HW_COMPLETE" in here.hw("completion", shell).good().out


@pytest.mark.parametrize("command", ["ps", "logs", "logs db", "bundle /dev/null", "down"])
def test_another_user_is_refused(here: Site, command: str) -> None:
    """The exit code is 8, never "not found"."""
    if os.geteuid() != 0:
        pytest.skip("only root can become another user")
    words = [*command.split(), "--home", str(here.home)]
    if command != "down":
        assert cli.main(words) == 0  # imports what the other user may be unable to read
    child = os.fork()  # not a new program, for the same reason
    if child == 0:
        try:
            os.setuid(65534)
            os._exit(cli.main(words))
        finally:
            os._exit(99)
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 8


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root: becoming another user")
def test_a_unit_of_another_user_can_report_readiness() -> None:
    """The home has the modes that `hw up` sets; only its parents are accessible. The unit notifies immediately."""
    ask = 'curl -fsS --unix-socket "$HEADWORKS_SOCKET" -H "Authorization: Bearer $HEADWORKS_TOKEN" -X POST'
    script = json.dumps(f"{ask} http://hw/v1/self/ready && exec sleep 86400")
    unit = f"user: nobody, command: [sh, -c, {script}], ready: {{notify: 60s}}, restart: never"
    with site() as here:
        here.root.chmod(0o711)
        here.up(f"services: {{stranger: {{{unit}}}}}")
        assert here.units()["stranger"]["ready"]


def test_a_platform_starts_and_shuts_down() -> None:
    with site() as here:
        assert here.hw("ps").code == 69
        assert here.hw("down").code == 0
        here.up()
        pid = here.units()["sleeper"]["pid"]
        boot, system = here.pid("boot"), here.pid("system")
        os.kill(boot, signal.SIGSTOP)  # it is resumed to receive the stop signal
        here.hw("down").good()
        assert not any(map(alive, (pid, boot, system)))
        away = here.hw("ps")
        assert away.code == 69 and "hw up" in away.err
        assert "the platform is not running; reading logs from disk" in here.hw("logs", "sleeper").err
        here.hw("up", "--wait").good()
        assert here.units()["sleeper"]["pid"] not in (None, pid)


def test_up_reports_that_there_is_nothing_to_run() -> None:
    with site() as here:
        assert "with no units" in here.hw("up", "-d").good().err
        waited = here.hw("up", "--wait")
        assert waited.code and "nothing is configured" in waited.err


def test_a_lost_home_is_not_replaced_by_the_configuration_directory() -> None:
    with site() as here:
        here.write(SLEEPER)
        waited = here.hw("up", "--wait", env={"HEADWORKS_HOME": "site"}, folder=here.root)
        assert waited.code and f"{here.root}/.headworks/site: nothing is configured" in waited.err
        assert [path.name for path in here.root.rglob("*")] == ["site", "platform.yaml"]


def test_an_invalid_file_starts_nothing() -> None:
    with site() as here:
        here.write("services: {a: {command: [sleep, 1], redy: spawned}, b: {command: []}}\n")
        done = here.hw("up", str(here.folder), "-d")
        assert done.code == 2 and "redy" in done.err and "did you mean" in done.err
        assert not here.home.exists()


def test_commands_fall_back_to_boot_and_files_without_the_system_process() -> None:
    """Stale results are marked and exit with status 69; `down` still works."""
    with site() as here:
        here.up()
        pid = here.units()["sleeper"]["pid"]
        here.hw("debug", "system", "hold").good()
        wait_for(lambda: here.hw("ps").code == 69, "the system process to be away")
        done = here.hw("ps", "--json")
        assert (done.code, done.json["units"][0]["pid"], bool(done.json["stale"])) == (69, pid, True)
        assert here.hw("status").code == 69 and here.hw("logs").code == 69
        refused = here.hw("requests")
        assert refused.code == 69 and "cannot reach" in refused.err
        health = here.hw("health", "--json")
        parts = {part["id"]: part["state"] for part in health.json["parts"]}
        assert (health.code, parts["processes"], parts["units"]) == (69, "failed", "unknown")
        assert {"compute", "storage", "network"} < parts.keys()
        assert "the boot process is running" in here.hw("health", "processes").out
        os.kill(here.pid("boot"), signal.SIGKILL)
        wait_for(
            lambda: "the boot process is also unavailable" in here.hw("ps", "--json").json["units"][0]["reason"],
            "boot to be gone",
        )
        assert alive(pid)
        here.hw("down").good()
        assert not alive(pid)


@pytest.mark.parametrize(("number", "code"), [(signal.SIGINT, 130), (signal.SIGTERM, 143)])
def test_up_in_the_foreground_ends_with_its_signal_and_nothing_else(number: signal.Signals, code: int) -> None:
    """Without a terminal there is one line for each change; the platform has its own session and continues."""
    with site() as here:
        here.write(SLEEPER)
        log = here.root / "log"
        with log.open("wb") as out:
            process = subprocess.Popen(
                [HW, "up", str(here.folder)],
                env=here.environment(),
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=out,
                start_new_session=True,
            )
            try:
                wait_for(lambda: "sleeper: ready" in log.read_text(), "the line of the ready unit")
                process.send_signal(number)
                assert process.wait(60) == code
            finally:
                process.kill()
                process.wait()
        assert "use `hw up -d` to return immediately" in log.read_text() and "hw down" in log.read_text()
        assert here.units()["sleeper"]["found"] == "ready"


def test_an_unapplied_edit_is_reported(here: Site) -> None:
    expected_message = "platform.yaml has unapplied changes"
    here.write(UNITS + "# a comment changes nothing\n")
    assert expected_message not in here.hw("run", "good").good().err
    here.write(UNITS.replace("echo hello", "echo good morning"))
    try:
        done = here.hw("run", "good").good()
        assert "hello" in done.out and expected_message in done.err
        assert expected_message in here.hw("restart", "db").good().err
        assert expected_message in here.hw("up", "-d").good().err
        assert expected_message in here.hw("status").out
        here.hw("apply").good()
        done = here.hw("run", "good").good()
        assert "good morning" in done.out and expected_message not in done.err
    finally:
        here.write(UNITS)
        here.hw("apply").good()


def test_a_plan_prints_the_command_that_applies_it(here: Site) -> None:
    """The command also works outside the directory of the file."""
    here.write(UNITS.replace("echo hello", "echo good morning"))
    try:
        shown = here.hw("plan", str(here.folder), folder=here.root).good().out
        command = next(line for line in shown.splitlines() if line.startswith("run `hw apply")).split("`")[1]
        assert "change" in here.hw(*shlex.split(command)[1:], folder=here.root).good().out
    finally:
        here.write(UNITS)
        here.hw("apply").good()


def test_a_removed_unit_is_stopped_with_its_own_stop_settings(here: Site) -> None:
    """Its signal and grace period are no longer in the file."""
    words = here.root / "words"
    program = f"trap 'echo asked by INT > {words}; exit' INT; echo up; while :; do sleep 0.1; done"
    here.write(
        UNITS.replace(
            "tasks:", f'  shy: {{command: [sh, -c, "{program}"], ready: {{log: up}}, stop: {{signal: INT}}}}\ntasks:'
        )
    )
    here.hw("apply").good()
    here.until("shy", "ready")
    here.write(UNITS)
    here.hw("apply").good()
    wait_for(lambda: "shy" not in here.units(), "shy to be gone")
    assert words.read_text() == "asked by INT\n"


def test_another_platform_does_not_take_over_the_home(here: Site) -> None:
    """HEADWORKS_HOME is easily forgotten in a terminal."""
    before = here.units()
    other = here.root / "other.yaml"
    other.write_text("version: 2\nplatform: other\nservices: {one: {command: [sleep, 1]}}\n")
    for words in (["up", "-d"], ["apply"], ["plan"]):
        done = here.hw(*words, str(other))
        assert done.code == 2 and "this is the home of the platform test" in done.err
    assert {name: unit["pid"] for name, unit in here.units().items()} == {
        name: unit["pid"] for name, unit in before.items()
    }


def test_a_start_uses_the_current_configuration_file(here: Site) -> None:
    """If the file was edited while the platform was down, the old configuration never runs, even briefly."""
    words = here.root / "started"
    task = "tasks:\n  {name}: {{command: [sh, -c, 'echo {name} {text} >> {words}'], trigger: on-start}}"
    with_tasks = [UNITS.replace("tasks:", task.format(name=name, text=text, words=words)) for name, text in TOLD]
    here.write(with_tasks[0])
    here.hw("apply").good()
    here.until("first", "done")
    for text, name in zip(with_tasks[1:], ("first", "second"), strict=True):
        here.hw("down").good()
        here.write(text)
        here.hw("up", str(here.folder), "-d").good()
        here.until(name, "done")
    assert words.read_text().splitlines() == [f"{name} {text}" for name, text in TOLD]
    here.write(UNITS)
    here.hw("apply").good()


def test_an_up_that_is_refused_at_the_end_leaves_nothing_running() -> None:
    """The file is valid, but the platform refuses it because the request chain is too long."""
    with site() as here:
        here.write(SLEEPER)
        for home_exists in (False, True):
            done = here.hw("up", str(here.folder), "-d", env={"HEADWORKS_REQUEST": "r-1 -1"})
            assert done.code == 2 and "the request chain is too long" in done.err, done
            assert pid_of(here.home) is None, home_exists
            assert here.home.exists() == home_exists
            here.home.mkdir(exist_ok=True)
