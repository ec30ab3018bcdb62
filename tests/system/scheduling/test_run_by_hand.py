"""`hw run` starts at once even if a retry is pending, and reports what it replaces or waits for."""

from support.cli import site

UNITS = """
tasks:
  job:
    command: [sh, -c, test -e mended]
    retries: 3
    restart: {backoff: 10m}
  slow: {command: [sh, -c, until test -e done; do sleep 0.1; done]}
"""


def test_a_manual_run_replaces_a_retry_and_reports_the_run_that_it_waits_for() -> None:
    with site(in_process=True) as here:
        here.up(UNITS)
        here.hw("run", "job", "-d").good()
        here.until("job", "backoff")
        (here.folder / "mended").touch()
        ran = here.hw("run", "job", "--timeout", "60").good()
        assert "job#2 starts in place of the retry of job#1" in ran.err
        assert here.units()["job"]["found"] == "done"

        here.hw("run", "slow", "-d").good()
        here.until("slow", "ready")
        waits = here.hw("run", "slow", "--timeout", "1")
        assert waits.code == 124
        assert waits.err.count("slow is queued: slow#1 is still running") == 1
        assert "slow is queued: slow#1 is still running" in here.hw("run", "slow", "-d").good().err
        (here.folder / "done").touch()
