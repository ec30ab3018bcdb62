"""Runs every command in one process, and prints each exit status or traceback as JSON. Not for Linux."""

import contextlib
import json
import shlex
import sys
import tempfile
import traceback

import click

from headworks.cli.main import hw, main
from headworks.native import IS_LINUX

PLATFORM = """
version: 2
platform: sweep
topics: {readings: {}, copies: {}}
services:
  web: {command: [python, -c, "import time; print('Zähler'); time.sleep(3600)"], data: true}
stages:
  copy: {from: readings, to: copies}
tasks:
  report: {command: [python, -c, pass], trigger: {cron: 0 4 1 1 *}}
"""
SUCCEEDING = (
    "ps", "status", "logs", "events", "next", "graph", "config", "requests", "metrics", "plan", "validate", "apply",
    "why web", "status web", "doctor", "versions", "disk", "ls", "alert ls", "debug state", "install-service --print",
    "bundle ../bundle.tar.gz", "access add panel --role viewer --token", "access ls", "hold web", "unhold web",
    "pause --all", "resume --all", "stop web", "start web", "restart web", "run report", "keep run report#1",
    "backfill report 2020-01-01 2020-01-03", "archive", "topic produce readings 7", "topic tail readings", "topic lag",
    "topic export readings ../exported", "stage try copy", "values set level 7", "store put /user/level 7",
    "secret set key --generate", "secret ls", "secret rm key", "query 'from readings'", "console",
    "backup ../backup", "restore ../backup --home ../restored",
)  # fmt: skip
ENDLESS = ("up", "down", "exec", "install-service", "schema-registry", "store watch", "values watch")
OUTBOUND = ("access connect", "alert mail", "alert webhook", "node add", "plugin add", "self-update", "service fetch")


def command_lines(command, words):
    """Each command with `--help`, and with a placeholder for each required argument."""
    yield [*words, "--help"]
    if isinstance(command, click.Group):
        for name in command.list_commands(None):
            yield from command_lines(command.get_command(None, name), [*words, name])
    elif " ".join(words) not in ENDLESS + OUTBOUND:
        yield words + ["x" for item in command.params if isinstance(item, click.Argument) and item.required]


def outcome(words):
    with tempfile.TemporaryFile("w+", encoding="utf-8") as output:
        try:
            with contextlib.redirect_stdout(output), contextlib.redirect_stderr(output):
                status = main(words)
        except Exception:
            return None, traceback.format_exc()
        output.seek(0)
        return status, output.read()


if __name__ == "__main__":
    assert not IS_LINUX, "some commands would change the machine"
    lines = map(shlex.split, SUCCEEDING) if sys.argv[1] == "succeeding" else command_lines(hw, [])
    print(json.dumps({" ".join(words): outcome(words) for words in lines}))
