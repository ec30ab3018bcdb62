"""`trigger: on-apply` and generated secrets, without any recipe."""

from support.cli import site
from support.waiting import wait_for

SETUP = """
secrets: {key: generate}
tasks:
  setup:
    command: [sh, -c, 'touch began-$N; while test -e hold; do sleep 0.05; done; echo $N $KEY >> runs']
    env: {N: %d, KEY: "${secret:key}"}
    trigger: on-apply
"""
DEPENDENT = "  use: {command: [cp, runs, seen], trigger: on-start, depends_on: {setup: succeeded}}\n"


def test_dependents_wait_for_a_run_of_the_current_definition() -> None:
    with site(in_process=True) as here:
        here.up(SETUP % 1)
        here.up(SETUP % 1 + "    description: causes no run\n")
        (here.folder / "hold").touch()
        for text in (SETUP % 2, SETUP % 3, SETUP % 4 + DEPENDENT):
            here.write(text)
            here.hw("apply").good()
            wait_for((here.folder / "began-2").exists, "the second run")
        (here.folder / "hold").unlink()
        here.until("use", "done")
        secret = here.home / "secrets/key"
        assert secret.stat().st_mode & 0o777 == 0o600
        assert (here.folder / "seen").read_text().splitlines() == [f"{n} {secret.read_text()}" for n in (1, 2, 4)]


def test_the_old_success_of_a_held_task_does_not_count() -> None:
    with site(in_process=True) as here:
        here.up(SETUP % 1)
        here.hw("hold", "setup").good()
        here.write(SETUP % 2 + DEPENDENT)
        here.hw("apply").good()
        here.until("use", "skipped")
        here.hw("unhold", "setup").good()
        here.until("use", "done")
        assert len((here.folder / "seen").read_text().splitlines()) == 2
