"""Commands over a real SSH connection, with an ordinary key and with grants."""

import os
import signal
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.cli import HW, site
from support.ports import free_port
from support.processes import alive
from support.remote_team import Laptop, Team, remote_team
from support.terminal import Terminal
from support.waiting import wait_for

SECRET = "hunter2-of-the-plant"
PLATFORM = """version: 2
platform: test
topics: {readings: {}}
services:
  pump: {command: [sh, pump.sh], ready: spawned, env: {KEY: "${secret:key}", MODE: confidential}}
tasks:
  report: {command: [echo, reported], trigger: manual}
"""
PUMP = 'echo state > written.txt; echo "pumping with $KEY"; exec sleep 86400\n'
APP = """version: 2
app: %s
services:
  web: {command: [sh, -c, "echo serving %s; exec sleep 86400"], ready: spawned, upgrade: {healthy_for: 0s}}
"""


@pytest.fixture(scope="module")
def team() -> Iterator[Team]:
    with remote_team() as team:
        for name, text in {"platform.yaml": PLATFORM, "pump.sh": PUMP}.items():
            (team.site.folder / name).write_text(text)
            team.admin.write(name, text)
        team.admin.commit()
        team.admin.hw("secret", "set", "key", stdin=SECRET).good()
        team.site.hw("up", ".", "--wait", env=team.server_env).good()
        wait_for(lambda: SECRET in team.site.hw("logs", "pump").out, "the first line")
        yield team


def test_a_team_applies_deploys_and_revokes(team: Team) -> None:
    ann, server, pid = team.admin, team.site.folder, team.site.units()["pump"]["pid"]
    ci, dev = team.member("ci", "admin"), team.member("dev", "deployer", "shop")
    ci.run("git", "clone", "-q", str(ann.folder), ".").good()
    ann.write("pump.sh", f"# edited\n{PUMP}")
    commit = ann.commit()
    plan = ann.hw("plan", "--json").good().json
    assert plan["files"] == [{"file": "pump.sh", "step": "change"}]
    ann.hw("apply", "--plan", plan["token"], "--wait").good()
    assert (server / "pump.sh").read_text().startswith("# edited")
    assert (server / "written.txt").exists() and team.site.units()["pump"]["pid"] == pid
    stale = ci.hw("apply")
    assert stale.code == 7 and f"commit {commit[:10]} from ann@127.0.0.1" in stale.err

    dev.write("app.yaml", APP % ("shop", "one"))
    dev.hw("deploy", ".").good()
    assert dev.hw("logs", "main/pump").code == dev.hw("exec", "web", "--", "id").code == 8
    assert dev.run(*dev.ssh, team.destination, "id")[:2] == (8, "")
    with dev.following("logs", "-f") as logs:
        assert "serving one" in logs.stdout.readline()
        ann.hw("access", "rm", "dev").good()
        assert logs.wait() == 8 and "revoked" in logs.stderr.read()
    assert dev.hw("ps").code == 8  # over the shared connection


def test_streams_and_exit_status_match_a_local_command(team: Team) -> None:
    text = "line\n" * 1_000_000
    assert team.admin.hw("exec", "pump", "--", "sh", "-c", "cat; echo e >&2; exit 255", stdin=text) == (
        255,
        text,
        "e\n",
    )
    with team.admin.following("logs", "-f", "pump") as logs:
        logs.stdout.readline()
        os.killpg(logs.pid, signal.SIGINT)
        assert logs.wait() == 130
    piped = team.admin.run("sh", "-c", f"{HW} logs -f pump | head -1; cat", stdin="unread").good()
    assert piped.out == f"pump | pumping with {SECRET}\nunread"


def test_a_viewer_gets_no_secrets_or_files(team: Team) -> None:
    viewer = team.member("vic", "viewer")
    logs = viewer.hw("logs", "pump").good().out
    assert "pumping with" in logs and SECRET not in logs
    assert not viewer.hw("logs", "--grep", SECRET[:5]).good().out
    assert "confidential" not in viewer.hw("status", "pump", "--json").good().out
    read = viewer.hw("query", f"select hex(content) from read_text('{team.site.home}/secrets/key')")
    assert read.code == 2 and "Permission" in read.err
    assert viewer.hw("--home", f"ssh://{team.destination}{team.site.root}", "ps").code == 8


@pytest.mark.slow
def test_remote_commands_run_queries_and_read_local_files(team: Team) -> None:
    viewer = team.member("quinn", "viewer")
    team.admin.write("../in.csv", "n\n1\n2\n")
    team.admin.hw("topic", "produce", "readings", "--csv", "../in.csv").good()
    assert viewer.hw("query", "select sum(n) as s from readings", "--csv").good().out.split()[-1] == "3"
    last = viewer.hw("query", "select last(#2) from resample('readings', '.n', since := '1h')", "--csv")
    assert last.good().out.split()[-1] == "2.0"
    assert viewer.hw("query", "select * from logs").code == viewer.hw("topic", "tail", "logs").code == 8
    assert team.admin.hw("topic", "produce", "readings", "--csv", "missing.csv").code == 4
    saved = team.admin.run("sh", "-c", f"{HW} backup ../out.tgz 2>&1 && tar tzf ../out.tgz").good().out
    assert "secrets/key" in saved
    assert "secrets/key" in team.admin.run("sh", "-c", f"{HW} backup - | tar t").good().out


@pytest.mark.slow
def test_a_terminal_is_interactive_and_restored(team: Team) -> None:
    terminal = Terminal(team.site, "exec", "pump", "--", "sh", **team.admin.env)
    terminal.type("stty size\r")
    terminal.until("30 110\r\n")
    terminal.type("sh -c 'echo sl$((1+1)); exec sleep 999'\r")
    terminal.until("sl2")
    terminal.type("\x03")
    terminal.until("^C")
    terminal.type("exit 5\r")
    assert terminal.ended() == 5
    prompt = Terminal(team.site, "secret", "set", "typed", **team.admin.env)
    for question in ("Value of typed", "Repeat"):
        prompt.until(question)
        prompt.type("typed-value\r")
    assert prompt.ended() == 0
    assert (team.site.home / "secrets/typed").read_text().strip() == "typed-value"


@pytest.mark.slow
def test_a_lost_connection_ends_the_command_without_sending_eof(team: Team) -> None:
    with team.admin.following("exec", "pump", "--", "sh", "-c", "echo $$; cat; touch ../complete") as command:
        pid = int(command.stdout.readline())
    wait_for(lambda: not alive(pid), "the command to end")
    assert not (team.site.root / "complete").exists()


@pytest.mark.slow
def test_the_console_is_forwarded(team: Team) -> None:
    with team.member("rita", "responder").following("console") as console:
        url = console.stdout.readline().partition("#")[0]
        assert url, console.stderr.read()
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with ThreadPoolExecutor(4) as pool:
            assert all(pool.map(lambda _: b"<html" in opener.open(url).read(), range(200)))


def failures(laptop: Laptop, commands: str) -> dict[str, str]:
    results = {line: laptop.hw(*line.split(), stdin="a-new-value") for line in commands.split(", ")}
    return {line: result.err for line, result in results.items() if result.code not in (0, 3)}


@pytest.mark.slow
def test_the_api_permits_the_commands_of_each_role(team: Team) -> None:
    viewing = (
        "ps, why pump, status, events, requests, releases main, app ls, health, next, topic ls, topic lag, values ls, "
        "topic tail readings, alert ls, alert history, alert silences, node ls, service ls, volume ls, logs -l a=b"
    )
    operating = (
        "stop pump, start pump, hold pump, unhold pump, restart pump, run report, pause --all, resume --all, "
        "alert silence pump --for 1m --note test"
    )
    assert failures(team.member("val", "viewer"), viewing) | failures(team.member("olga", "operator"), operating) == {}


@pytest.mark.slow
def test_deployers_share_one_app(team: Team) -> None:
    bea, bob = (team.member(name, "deployer", "blog") for name in ("bea", "bob"))
    team.admin.hw("git-remote", "blog").good()
    bea.write("app.yaml", APP % ("blog", "one"))
    bea.commit()
    bea.run("git", "push", f"{team.destination}:blog", "main").good()
    assert "limited to the app blog" in bea.run("git", "push", f"{team.destination}:shop", "main").err
    bob.run("git", "clone", "-q", f"{team.destination}:blog", ".").good()
    bea.write("app.yaml", APP % ("blog", "two"))
    assert "two" in bea.hw("deploy", ".", "--plan").good().out
    bea.hw("deploy", ".").good()
    assert bob.hw("deploy", ".").code == 7
    planned = bob.hw("deploy", ".", "--plan")
    assert planned.code == 7 and "cannot be applied, because your checkout lacks" in planned.out
    bob.run("tar", "czf", "../blog-3.tgz", "app.yaml").good()
    assert bob.hw("deploy", "../blog-3.tgz").code == 7
    bob.hw("deploy", "../blog-3.tgz", "--overwrite").good()
    assert sorted(entry["by"] for entry in bob.hw("releases", "blog", "--json").good().json["releases"]) == [
        "bea",
        "bea",
        "bob",
    ]
    bob.write("app.yaml", APP % ("other", "one"))
    assert bob.hw("deploy", ".").code == bob.hw("secret", "set", "key", stdin="stolen-value").code == 8
    for line in ("ps", "logs", "logs pum", "events", "requests", "status web", "why web", "app ls", "secret ls"):
        result = bob.hw(*line.split())
        assert result.code in (0, 4) and "pump" not in result.out + result.err, (line, result)
    own = "restart web, restart --all, secret set own, secret rm own, upgrade blog --wait, rollback blog"
    assert failures(bob, own) == {}
    bob.write("app.yaml", APP % ("blog", "bad"))
    bob.hw("deploy", ".", "--overwrite").good()
    bea.hw("rollback", "blog").good()
    assert "was rolled back" in bob.hw("deploy", ".").err
    bob.hw("deploy", ".", "--overwrite").good()


@pytest.mark.slow
def test_rollback_and_restore_keep_the_files_of_units() -> None:
    with remote_team() as team:
        ann, server = team.admin, team.site.home / "config"
        platform = PLATFORM.replace("${secret:key}", "none")
        ann.write("platform.yaml", platform)
        ann.write("pump.sh", PUMP)
        ann.hw("up", "--wait").good()
        (ann.folder / "pump.sh").rename(ann.folder / "new.sh")
        ann.write("platform.yaml", platform.replace("pump.sh", "new.sh"))
        assert "remove  pump.sh" in ann.hw("apply").good().out
        ann.hw("rollback", "main").good()
        assert (server / "pump.sh").read_text() == PUMP
        planned = ann.hw("plan")
        assert planned.code == 7 and "cannot be applied, because this version was rolled back" in planned.out
        assert ann.hw("apply").code == 7
        ann.hw("down").good()
        assert ann.hw("up", ".", "-d").code == 7
        ann.hw("up", ".", "--overwrite", "--wait").good()
        assert not (server / "pump.sh").exists()
        ann.write("platform.yaml", platform.replace("pump.sh", "new.sh"))
        ann.hw("apply").good()
        ann.hw("rollback", "main").good()
        planned = ann.hw("plan", "--json")
        assert (planned.code, planned.json["obstacle"]["code"]) == (7, "rolled_back")

        backup = str(team.site.root / "backup.tar")
        team.site.hw("backup", backup).good()
        team.site.hw("restore", backup, "--replace").good()
        assert (server / "written.txt").exists()
        team.site.home.rename(team.site.root / "lost")
        team.site.hw("restore", backup).good()
        assert (server / "new.sh").read_text() == PUMP


@pytest.mark.slow
def test_a_platform_is_created_stopped_and_started_remotely() -> None:
    with remote_team() as team:
        ann = team.admin
        ann.hw("access", "connect", "plant", ann.env["HEADWORKS_HOME"]).good()
        ann.env["HEADWORKS_HOME"] = "plant"
        ann.write("platform.yaml", PLATFORM.replace("${secret:key}", "none"))
        ann.write("pump.sh", PUMP)
        ann.hw("plan").good()
        ann.hw("up", "--wait").good()
        assert (team.site.home / "config/pump.sh").read_text() == PUMP
        ann.hw("plan", "--detailed-exitcode").good()
        ann.hw("validate").good()
        dev = team.member("dev", "deployer", "shop")
        ann.hw("down").good()
        assert dev.hw("secret", "set", "key", stdin="stolen-value").code == dev.hw("secret", "ls").code == 69
        assert not (team.site.home / "secrets/key").exists()
        ann.write("pump.sh", "exec sleep 86400\n")
        assert "change  pump.sh" in ann.hw("up", ".", "--wait").good().err


@pytest.mark.slow
def test_declaring_an_existing_topic_is_marked_or_refused(team: Team) -> None:
    ann, dev = team.admin, team.member("tom", "deployer", "till")
    ann.write("platform.yaml", PLATFORM.replace("readings: {}", "readings: {}, old: {retention: 30d}"))
    assert "AT RISK" not in ann.hw("apply").good().out
    wait_for((team.site.home / "metadata/old.json").exists, "the topic")
    ann.write("platform.yaml", PLATFORM)
    ann.hw("apply").good()
    mark = "! topics.old.retention: 30d → 7d (the topic already exists"
    ann.write("platform.yaml", PLATFORM.replace("readings: {}", "readings: {}, old: {}"))
    assert mark in ann.hw("plan").good().out
    ann.write("platform.yaml", PLATFORM)
    dev.write("app.yaml", APP % ("till", "one") + "topics: {new: {retention: 1s}}")
    dev.hw("deploy", ".").good()
    dev.write("app.yaml", APP % ("till", "one") + "topics: {old: {}}")
    assert dev.hw("deploy", ".", "--plan").code == dev.hw("deploy", ".").code == 8
    team.site.hw("deploy", str(dev.folder)).good()
    assert mark in team.site.hw("events", "--subject", "old").good().out
    dev.hw("deploy", ".").good()


@pytest.mark.slow
def test_a_server_without_the_upload_record_detects_conflicts(team: Team) -> None:
    una, uli = (team.member(name, "deployer", "wiki") for name in ("una", "uli"))
    una.write("app.yaml", APP % ("wiki", "one"))
    una.commit()
    uli.run("git", "clone", "-q", str(una.folder), ".").good()
    una.write("added.txt", "new")
    commit = una.commit()
    una.hw("deploy", ".").good()
    (team.site.home / "runtime/remote/wiki.json").unlink()
    stale = uli.hw("deploy", ".")
    assert stale.code == 7 and commit[:10] in stale.err
    uli.run("git", "pull", "-q").good()
    building, proceed = team.site.root / "building", team.site.root / "proceed"
    build = f"build: [[sh, -c, 'touch {building}; until test -e {proceed}; do sleep 0.1; done']]"
    uli.write("app.yaml", APP % ("wiki", "two") + build)
    with uli.following("deploy", ".") as slow:
        wait_for(building.exists, "the build")
        una.write("added.txt", "newer")
        team.site.hw("deploy", str(una.folder)).good()
        proceed.touch()
        assert slow.wait() == 7 and "during the build" in slow.stderr.read()


@pytest.mark.slow
def test_reverts_rollbacks_and_topics_are_protected_on_every_server() -> None:
    with remote_team() as team, site() as second:
        first, ann = team.site, team.admin
        first.up("topics: {old: {retention: 30d}}\n")
        invitation = first.hw("node", "invite", "--json", "--node", "a", "--address", f"127.0.0.1:{free_port()}").good()
        second.hw(
            "node", "join", invitation.json["word"], "--node", "b", "--address", f"127.0.0.1:{free_port()}"
        ).good()
        homes = [ann.env["HEADWORKS_HOME"].replace(str(first.home), str(node.home)) for node in (first, second)]
        app = APP.replace("ready:", "node: any, instances: 2, ready:")
        for step, word in enumerate(("one", "two", "one")):
            ann.write("app.yaml", app % ("shop", word))
            ann.commit()
            ann.run("git", "clone", "-q", ".", f"../clone{step}").good()
            ann.hw("--home", homes[step == 2], "deploy", ".").good()
        for home in homes:
            assert "lacks commit" in ann.hw("--home", home, "deploy", "../clone1").err
        ann.hw("rollback", "shop").good()
        for home in homes:
            assert "was rolled back" in ann.hw("--home", home, "deploy", ".").err
        ann.write("app.yaml", app % ("shop", "one") + "topics: {old: {}}")
        assert "30d → 7d" in ann.hw("--home", homes[1], "deploy", ".", "--plan").good().out
