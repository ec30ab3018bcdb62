"""`hw secret` on one node, and secrets in builds."""

import termios

from support.cli import site
from support.secret_commands import SERVICE, deploy, received, set_secret, statuses
from support.terminal import Terminal
from support.waiting import wait_for

UNITS = """
env: {VALUE: '${secret:db}'}
services:
  web: {command: [sleep, '86400'], ready: spawned}
  idle: {command: [sleep, '86400'], trigger: manual}
  other: {command: [sleep, '86400'], ready: spawned, env: {VALUE: none}}
tasks:
  setup: {command: [sh, -c, 'test $VALUE != wrong && echo $VALUE > seen'], trigger: on-apply}
"""
APP = f"""
vars: {{mode: fast}}
build_env: {{TOKEN: '${{secret:index}}', MODE: '${{mode}}'}}
build: [[sh, -c, 'echo $MODE $TOKEN | tee built; printf "%16380s%s" x $TOKEN']]
services:
  till: {{{SERVICE}}}
"""


def test_a_secret_is_set_delivered_and_rotated() -> None:
    with site(in_process=True) as here:
        here.write(UNITS)
        assert "hw secret set db" in here.hw("up", ".", "-d").err
        terminal = Terminal(here, "secret", "set", "db")
        for prompt in ("Value of db", "confirmation"):
            terminal.until(prompt)
            wait_for(lambda: not terminal.settings[3] & termios.ECHO, "hidden input")
            terminal.type("typed-value\n")
        assert terminal.ended() == 0 and b"typed-value" not in terminal.written
        here.up(UNITS)
        assert received(here, "web") == "typed-value"

        other = here.units()["other"]["pid"]
        set_secret(here, "db", "piped\n").good()
        assert received(here, "web") == "piped" and (here.folder / "seen").read_text() == "piped\n"
        assert here.units()["other"]["pid"] == other and here.units()["idle"]["pid"] is None

        assert "idle, setup, web" in here.hw("secret", "rm", "db").err
        assert "did not generate" in here.hw("secret", "rotate", "db").err
        assert "empty" in here.hw("secret", "set", "db").err
        assert "argument" in here.hw("secret", "set", "db", "value").err
        result = set_secret(here, "db", "wrong")
        assert result.code == 1 and "not all units" in result.err
        here.hw("secret", "set", "db", "--generate", "--no-restart").good()
        assert received(here, "web") == "piped"
        generated = (here.home / "secrets/db").read_text()
        here.hw("secret", "rotate", "db").good()
        assert received(here, "web") == (here.home / "secrets/db").read_text() != generated

        here.up()
        assert "db" in here.hw("secret", "ls").good().out
        here.hw("secret", "rm", "db").good()
        assert not statuses(here, "db")


def test_builds_use_secrets_and_the_current_link_follows_the_release() -> None:
    with site(in_process=True) as here, site() as restored:
        here.up()
        assert "hw secret set index" in deploy(here, "1", APP).err
        set_secret(here, "index", "zqxjzqxj-token").good()
        result = deploy(here, "1", APP).good()
        log = (here.home / "modules/shop/logs/1.log").read_text()
        assert "fast ‹redacted›" in log and "zqxj" not in log + result.out + result.err
        assert "shop (build)" in here.hw("secret", "rm", "index").err

        current = here.home / "modules/shop/current"
        deploy(here, "2", APP.replace("fast", "slow")).good()
        wait_for(lambda: (current / "built").read_text() == "slow zqxjzqxj-token\n", "the link")
        here.hw("rollback", "shop").good()
        wait_for(lambda: current.resolve().name == "1", "the link")

        set_secret(here, "index", "new-token").good()
        here.hw("backup", str(here.root / "backup")).good()
        here.hw("app", "rm", "shop").good()
        wait_for(lambda: not current.is_symlink(), "the removal of the link")
        here.hw("down").good()
        restored.hw("restore", str(here.root / "backup")).good()
        restored.hw("up", "-d")
        restored.until("till", "ready")
        assert restored.hw("exec", "till", "--", "cat", "built").good().out == "fast new-token\n"
        assert statuses(restored, "index") == {"": "shared"}
