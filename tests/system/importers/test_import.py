"""Imported configurations run on a real platform."""

import json
import os
import shutil
from pathlib import Path
from urllib.request import urlopen

import pytest
from click.testing import CliRunner, Result

from headworks.cli.commands.import_file import import_file
from headworks.cli.context import CliContext
from support.cli import Site, site
from support.docs import ROOT, blocks
from support.ports import free_port
from support.waiting import TIMEOUT_S, wait_for


def imported(file: Path, *options: str) -> Result:
    """Call `hw import`."""
    return CliRunner().invoke(import_file, [str(file), *options], obj=CliContext())


def sample(folder: Path, name: str) -> Path:
    """A file of the manual."""
    (block,) = (candidate for candidate in blocks(ROOT / "docs/programs/migrating.md") if candidate.file == name)
    (folder / name).write_text(block.text)
    return folder / name


def script(path: Path, text: str) -> None:
    path.parent.mkdir(exist_ok=True)
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)


def printed(here: Site, name: str, text: str) -> None:
    wait_for(lambda: text in here.hw("logs", name).out, f"{name} to print {text!r}")


@pytest.mark.slow
def test_a_copo_application_runs() -> None:
    with site() as here:
        script(here.folder / "fetch.sh", "echo fetched")
        script(here.folder / "count.sh", 'echo "counted $1"')
        done = imported(sample(here.folder, "copo.toml"), "--write")
        assert done.exit_code == 0, done.output
        here.hw("up", str(here.folder), "-d").good()
        here.until("count", "done")
        printed(here, "count", "counted apples")


@pytest.mark.slow
def test_murmurs_example_runs() -> None:
    with site() as here:
        script(here.folder / "scripts/start-zk.bsh", 'echo "in $TZ"; exec sleep 86400')
        model = sample(here.folder, "model.conf")
        model.write_text(model.read_text().replace("Th Fr", "Th Fr Sa Su"))  # the test runs on Sundays too
        assert imported(model, "--write").exit_code == 0
        here.hw("up", str(here.folder), "-d").good()
        here.until("ems-1", "ready")
        printed(here, "ems-2", "in Europe/London")


@pytest.mark.slow
def test_jobs_of_a_crontab_run_as_under_cron() -> None:
    with site() as here:
        home = here.folder / "home"
        home.mkdir()
        crontab = here.folder / "crontab"
        crontab.write_text(
            f"""\
HOME={home}
GREETING='hello  there '
@reboot echo "$GREETING| in $PWD"
0 0 1 1 * tr a-z A-Z; echo +\\%F%some%input
0 0 1 1 * /usr/bin/env
"""
        )
        assert imported(crontab, "--write").exit_code == 0
        assert "valid, 3 units" in here.hw("validate", str(here.folder)).good().out
        here.hw("up", str(here.folder), "-d").good()
        printed(here, "echo", f"hello  there | in {home}")
        assert here.hw("run", "tr").good().out == "SOME\nINPUT\n+%F\n"
        environment = here.hw("run", "env").good().out.splitlines()
        assert {"PATH=/usr/bin:/bin", f"HOME={home}", "GREETING=hello  there "} <= set(environment)


SUPERVISORD = """\
[supervisord]
environment=SITE="north, hall 7"
[include]
files=conf.d/*.conf
[program:web]
command=sh -c "echo port 80%(process_num)02d, $SITE; exec sleep 86400"
process_name=%(program_name)s_%(process_num)02d
numprocs=2
[fcgi-program:app]
command=python3 -c "import socket; print('listens on', socket.socket(fileno=0).getsockname(), flush=True); input()"
socket=unix://%(here)s/app.sock
"""
INCLUDED = """\
[program:once]
command=pwd     ; a comment
directory=%(here)s
autorestart=false
startsecs=0
"""


def test_a_supervisord_configuration_runs() -> None:
    with site() as here:
        (here.folder / "conf.d").mkdir()
        (here.folder / "conf.d/once.conf").write_text(INCLUDED)
        (here.folder / "supervisord.conf").write_text(SUPERVISORD)
        done = imported(here.folder / "supervisord.conf", "--write")
        assert done.exit_code == 0, done.output
        here.hw("up", str(here.folder), "-d").good()
        here.until("once", "done")
        printed(here, "web_00", "port 8000, north, hall 7")
        printed(here, "web_01", "port 8001, north, hall 7")
        printed(here, "app", f"listens on {here.folder}/app.sock")
        printed(here, "once", f"{here.folder}/conf.d")


SERVER = """\
const server = require("http").createServer((_, answer) => answer.end(process.env.NODE_APP_INSTANCE));
server.listen(process.env.PORT, "127.0.0.1", () => setTimeout(() => process.send("ready"), 300));
process.on("SIGINT", () => { console.log("instance " + process.env.NODE_APP_INSTANCE + " ends"); process.exit(0); });
"""
ECOSYSTEM = """\
const names = ["site"];
module.exports = { apps: names.map(name => (
  { name, script: "server.js", instances: 2, exec_mode: "cluster", wait_ready: true, env: { PORT: %d } })) };
"""


@pytest.mark.slow
@pytest.mark.skipif(shutil.which("node") is None, reason="there is no node")
def test_processes_of_pm2s_cluster_mode_share_a_port() -> None:
    with site() as here:
        (here.folder / "server.js").write_text(SERVER)
        file = here.folder / "ecosystem.config.js"
        file.write_text(ECOSYSTEM % (port := free_port()))
        assert imported(file).exit_code, "the file is run although no option asked for it"
        done = imported(file, "--evaluate", "--write")
        assert done.exit_code == 0, done.output
        here.hw("up", str(here.folder), "-d").good()
        here.until("site", "ready")
        answers = set()
        for _ in range(20):
            with urlopen(f"http://127.0.0.1:{port}", timeout=TIMEOUT_S) as answer:
                answers.add(answer.read())
        assert answers == {b"0", b"1"}
        here.hw("stop", "site").good()
        printed(here, "site", "instance 0 ends")
        printed(here, "site", "instance 1 ends")


COMPOSE = """\
vars: {GREETING: "good morning"}
processes:
  prepare:
    command: echo "{{.GREETING}}, $COLOUR" > prepared
  node:
    command: "echo number $$PC_REPLICA_NUM of ${PLANT:-plant 7}, $(cat prepared); exec sleep 86400"
    replicas: 2
    depends_on: {prepare: {condition: process_completed_successfully}}
  daemon:
    command: "sleep 86400 & echo $! > pid"
    is_daemon: true
    shutdown: {command: "kill $(cat pid) && echo ended > ended"}
"""


@pytest.mark.slow
def test_a_procfile_and_process_compose_share_an_env_file() -> None:
    with site() as here:
        (here.folder / ".env").write_text("COLOUR=#ff0000\nPORT=7000\n")
        (here.folder / "Procfile").write_text("web: echo port $PORT, $COLOUR; exec sleep 86400\nclock: sleep 86400\n")
        (here.folder / "process-compose.yaml").write_text(COMPOSE)
        done = imported(here.folder / "Procfile", str(here.folder / "process-compose.yaml"), "--write")
        assert done.exit_code == 0, done.output
        here.hw("up", str(here.folder), "-d").good()
        printed(here, "web", "port 7000, #ff0000")
        for number in (0, 1):
            printed(here, f"node-{number}", f"number {number} of plant 7, good morning, #ff0000")
        here.until("daemon", "ready")
        here.hw("stop", "daemon").good()
        assert (here.folder / "ended").read_text() == "ended\n"


def test_existing_files_are_never_overwritten(tmp_path: Path) -> None:
    file = sample(tmp_path, "copo.toml")
    (tmp_path / "platform.yaml").write_text("mine")
    refused = imported(file, "--write")
    assert refused.exit_code and "the file already exists" in str(refused.exception)
    assert (tmp_path / "platform.yaml").read_text() == "mine"


def test_import_has_machine_readable_output(tmp_path: Path) -> None:
    answer = json.loads(imported(sample(tmp_path, "copo.toml"), "--json").stdout)
    assert (answer["schema"], answer["format"]) == ("hw.import/1", "Copo")
    assert [(remark["line"], remark["key"]) for remark in answer["remarks"]] == [
        (23, "context.max_records"),
        (24, "context.headers"),
    ]


@pytest.mark.slow
def test_three_commands_migrate_cron_supervisord_and_systemd_jobs() -> None:
    with site() as here:
        folder = here.folder
        script(folder / "loop.sh", 'echo "$1 in $PWD with $KIND"; [ "$2" = once ] || exec sleep 86400')
        files = {
            "crontab": f"KIND=cron\n@reboot {folder}/loop.sh job once\n0 0 1 1 * {folder}/loop.sh later once\n",
            "supervisord.conf": f"[program:worker]\ncommand={folder}/loop.sh worker\nenvironment=KIND=supervisord\n",
            "collector.service": f"""\
[Unit]
After=network.target prepare.service
[Service]
Environment=KIND=systemd WHO=%p
ExecStartPre=-/bin/false
ExecStart={folder}/loop.sh ${{WHO}}
Restart=always
""",
            "prepare.service": f"""\
[Service]
Type=oneshot
Environment=KIND=systemd
ExecStart={folder}/loop.sh one once
[Install]
WantedBy=multi-user.target
""",
            "tidy.service": f"[Service]\nEnvironment=KIND=timer\nExecStart={folder}/loop.sh tidy once\n",
            "tidy.timer": "[Timer]\nOnCalendar=*:*:0/2\n",
        }
        for name, text in files.items():
            (folder / name).write_text(text)
        here.hw("import", *(str(folder / name) for name in files), "--write").good()
        here.hw("up", str(folder), "-d").good()
        printed(here, "loop-job", "job in")
        printed(here, "worker", f"worker in {folder} with supervisord")
        printed(here, "collector", "collector in / with systemd")
        printed(here, "prepare", "one in / with systemd")
        printed(here, "tidy", "tidy in / with timer")
        shown = here.hw("ps").good().out
        assert {"loop-job", "loop-later", "worker", "collector", "prepare", "tidy"} <= set(shown.split())


@pytest.mark.slow
def test_importing_from_this_machine_is_read_only(tmp_path: Path) -> None:
    script(tmp_path / "bin/crontab", '[ "$*" = -l ] && echo "5 4 * * * /srv/mine"')
    units = tmp_path / ".config/systemd/user"
    units.mkdir(parents=True)
    (units / "hw-test@.service").write_text("[Service]\nExecStart=/srv/worker %i\n")
    (units / "hw-test@3.service.d").mkdir()
    (units / "hw-test@3.service.d/more.conf").write_text("[Service]\nEnvironment=A=1\n")
    before = sorted(tmp_path.rglob("*"))
    environment = {"HOME": str(tmp_path), "PATH": f"{tmp_path}/bin:{os.environ['PATH']}"}
    done = CliRunner().invoke(import_file, ["--from-system", "hw-test@3"], obj=CliContext(), env=environment)
    assert done.exit_code == 0, done.output
    assert "/srv/mine" in done.stdout and "[/srv/worker, '3']" in done.stdout and "env: {A: '1'}" in done.stdout
    assert "remove line 1 with `crontab -e`" in done.stderr
    assert "systemctl --user disable --now hw-test@3.service" in done.stderr
    assert sorted(tmp_path.rglob("*")) == before
    (tmp_path / "supervisord.conf").write_text("[program:web]\ncommand=sleep 9\n")
    words = ["--from-system", "hw-test@3", str(tmp_path / "supervisord.conf")]
    done = CliRunner().invoke(import_file, words, obj=CliContext(), env=environment)
    assert "  web:\n" in done.output and "/srv/worker" in done.output, "files and units of the system together"


def test_a_missing_unit_is_reported(tmp_path: Path) -> None:
    done = CliRunner().invoke(import_file, ["--from-system", "hw-test-none"], obj=CliContext())
    assert "cannot find the unit hw-test-none.service" in str(done.exception)
