"""The preloaded fork that tests use to run `hw` behaves like a normal start of the program."""

import subprocess

import pytest

from support import warm_hw
from support.cli import SLEEPER, site
from support.ports import free_port
from support.waiting import TIMEOUT_S

CALLS: tuple[tuple[tuple[str, ...], dict[str, str]], ...] = (
    (("version",), {}),
    (("nope",), {}),
    (("ps", "--json"), {}),
    (("validate",), {}),
    (("validate", "no.yaml"), {}),
    (("next", "--since", "2026-03-29 01:00"), {"TZ": "Europe/London"}),
    (("--help",), {"HEADWORKS_COLUMNS": "60"}),
)


def test_a_forked_command_behaves_like_a_fresh_process() -> None:
    with site() as here:
        here.write(SLEEPER)
        for words, env in CALLS:
            answers = []
            for here.starts in (False, True):
                answers.append(here.hw(*words, env=env))
            assert answers[0] == answers[1] and (answers[0].out or answers[0].err), words


def test_a_hung_command_is_killed_and_the_next_command_works() -> None:
    with site() as here:
        serves = ["metrics", "--listen", f"127.0.0.1:{free_port()}"]
        with pytest.raises(subprocess.TimeoutExpired):
            warm_hw.call(serves, here.environment(), here.folder, 0.5)
        done = warm_hw.call(["version"], here.environment(), here.folder, TIMEOUT_S)
        assert done and done.returncode == 0 and done.stdout.startswith(b"headworks ")
