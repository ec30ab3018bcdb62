"""An imported unit behaves as it did under its old supervisor, or the import names the difference."""

import re
from pathlib import Path

import pytest

from headworks.config.importers import convert
from headworks.core.supervision.restart import ended_well, should_restart
from headworks.model.state import Exit
from support.config import loaded_from


def imported(directory: Path, name: str, text: str, **others: str):
    """The specs of the units by name, and the remarks."""
    files = {name: text, **{f"{stem}.service": content for stem, content in others.items()}}
    for file, content in files.items():
        (directory / file).write_text(content)
    result = convert(*(directory / file for file in files))
    units = loaded_from(directory, result.text).spec.units
    return {key.removeprefix("main/"): unit for key, unit in units.items()}, "\n".join(map(str, result.remarks))


def pm2(settings: str) -> tuple[str, str]:
    return "ecosystem.config.js", f"module.exports = {{apps: [{{name: 'web', script: 'web.js', {settings}}}]}}"


def compose(settings: str) -> tuple[str, str]:
    return "process-compose.yaml", f"processes:\n  web: {{command: serve, {settings}}}\n"


def supervisord(settings: str) -> tuple[str, str]:
    return "supervisord.conf", f"[program:web]\ncommand=serve\n{settings}\n"


def systemd(settings: str) -> tuple[str, str]:
    return "web.service", f"[Service]\nExecStart=/bin/serve\n{settings}\n"


@pytest.mark.parametrize("limit", ["", ", max_restarts: 10"])
def test_min_uptime_classifies_crashes_and_does_not_delay_readiness(tmp_path: Path, limit: str) -> None:
    web = imported(tmp_path, *pm2(f"min_uptime: '24h'{limit}"))[0]["web"]
    assert (web.ready.alive_s, web.restart.reset_after_s) == (1, 86_400)
    assert not limit or (web.restart.burst, web.restart.on_limit) == (10, "fail")


def test_a_restart_delay_that_outlasts_pm2s_limit_never_gives_up(tmp_path: Path) -> None:
    restart = imported(tmp_path, *pm2("restart_delay: 60000, max_restarts: 5"))[0]["web"].restart
    assert (restart.backoff_s, restart.on_limit, restart.reset_after_s) == (60, "slow", None)


def test_pm2s_defaults_are_kept(tmp_path: Path) -> None:
    web = imported(tmp_path, *pm2("exp_backoff_restart_delay: 100, instances: 1, args: ['--name', '', '-v']"))[0]["web"]
    assert (web.restart.backoff_max_s, web.stop.grace_s) == (15, 1.6)
    assert list(web.command) == ["node", "web.js", "--name", "", "-v"]
    assert dict(web.env)["NODE_APP_INSTANCE"] == "0"


def test_cron_restart_restarts_every_instance(tmp_path: Path) -> None:
    units, _ = imported(tmp_path, *pm2("instances: 2, exec_mode: 'fork', cron_restart: '0 3 * * *'"))
    assert list(units["web-restart"].command) == ["hw", "restart", "web-0", "web-1"]


def test_a_node_option_with_a_value_is_not_taken_for_the_script(tmp_path: Path) -> None:
    web = imported(tmp_path, *pm2("instances: 2, node_args: '-r dotenv/config'"))[0]["web"]
    assert list(web.command)[3:] == ["2", "-r", "dotenv/config", "--", "web.js"]


@pytest.mark.parametrize("file", [supervisord(""), compose("availability: {restart: on_failure}")])
def test_a_program_that_is_killed_is_restarted(tmp_path: Path, file: tuple[str, str]) -> None:
    web = imported(tmp_path, *file)[0]["web"]
    ends = [Exit(code=0), Exit(code=1), Exit(signal="TERM")]
    assert [should_restart(web.restart, end, ended_well(web, end)) for end in ends] == [False, True, True]


def test_a_ready_log_line_is_no_pattern(tmp_path: Path) -> None:
    web = imported(tmp_path, *compose("ready_log_line: '[info] ready (v1)'"))[0]["web"]
    assert re.search(web.ready.pattern, "12:00 [info] ready (v1)")


def test_a_liveness_probe_waits_for_its_initial_delay(tmp_path: Path) -> None:
    web = imported(tmp_path, *compose("liveness_probe: {exec: {command: check}, initial_delay_seconds: 120}"))[0]["web"]
    assert web.ready.alive_s == 120


@pytest.mark.parametrize(("key", "condition"), [("Wants", "completed"), ("Requires", "succeeded")])
def test_only_a_required_task_must_succeed(tmp_path: Path, key: str, condition: str) -> None:
    name, text = systemd(f"[Unit]\n{key}=setup.service\nAfter=setup.service")
    units, _ = imported(tmp_path, name, text, setup="[Service]\nType=oneshot\nExecStart=/bin/setup\n")
    assert list(units["web"].depends_on.values()) == [condition]


def test_systemds_restart_settings_use_its_defaults(tmp_path: Path) -> None:
    settings = "Restart=always\nRestartSec=5\nRestartMaxDelaySec=300\n[Unit]\nStartLimitIntervalSec=600"
    restart = imported(tmp_path, *systemd(settings))[0]["web"].restart
    assert (restart.factor, restart.burst, restart.interval_s, restart.on_limit) == (1, 5, 600, "fail")


@pytest.mark.parametrize(
    ("file", "remark"),
    [
        (pm2("time: false"), "PM2 gives up"),
        (pm2("time: false"), "environment of the shell"),
        (pm2("restart_delay: 5000"), "without the delay"),
        (pm2("instances: 2, stop_exit_codes: [0]"), "a worker that exits"),
        (pm2("instances: 2, increment_var: 'PORT'"), "apps.increment_var: cluster workers"),
        (pm2("autorestart: false, cron_restart: '0 3 * * *', instances: 2"), "apps.instances: a task runs one"),
        (pm2("autorestart: false, max_restarts: 3"), "apps.max_restarts: not imported"),
        (supervisord(""), "supervisord gives up"),
        (supervisord("startretries=99"), "supervisord gives up"),
        (supervisord("stdout_logfile=syslog"), "syslog"),
        (compose("readiness_probe: {exec: {command: check}, success_threshold: 3}"), "success_threshold"),
        (compose("readiness_probe: {http_get: {port: 80, prot: 81}}"), "http_get.prot"),
        (compose("ready_log_line: ready"), "waits indefinitely"),
        (compose("replicas: 2, schedule: {interval: 1h}"), "processes.replicas: a task runs one"),
        (systemd("Restart=always"), "systemd gives up"),
        (systemd("Restart=always\nRestartSec=30"), "without the delay"),
        (systemd("SendSIGKILL=no"), "SendSIGKILL"),
        (systemd("StartLimitAction=reboot"), "StartLimitAction"),
        (systemd("RemainAfterExit=yes"), "RemainAfterExit"),
        (systemd("Type=dbus\nBusName=org.web"), "BusName"),
        (systemd("ExecReload=/bin/kill -HUP $MAINPID\nExecReload=/bin/flush"), "only the signal"),
        (("Procfile", "web: serve\n"), "stop all processes"),
        (("Procfile", "web: serve\nrelease: migrate\n"), "hw run release"),
    ],
)
def test_a_difference_is_named(tmp_path: Path, file: tuple[str, str], remark: str) -> None:
    assert remark in imported(tmp_path, *file)[1]
