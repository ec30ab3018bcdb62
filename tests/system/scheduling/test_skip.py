"""A task with `skip: true` lets its chain continue, and is reported everywhere as not having run."""

from support.cli import site
from support.waiting import wait_for

PLATFORM = """
tasks:
  fetch: {command: ["true"]}
  clean: {command: [touch, cleaned], trigger: [{after: fetch}, {cron: 0 0 29 2 *}], skip: true}
  report: {command: [sh, -c, 'cat "$HEADWORKS_RECORDS"'], trigger: {after: clean}}
"""
APP = "app: shop\ntasks:\n  migrate: {command: ['false'], upgrade: {sequence: 1}, skip: true}\n"


def test_a_skip_continues_the_chain_and_is_recorded_in_the_history() -> None:
    with site(in_process=True) as here:
        here.up(PLATFORM)
        here.hw("run", "fetch").good()
        here.until("report", "done")
        assert not (here.folder / "cleaned").exists()

        (event,) = here.hw("events", "clean", "--kind", "RunEnded", "--json").json["events"]
        assert event["data"]["skipped"] and "main/clean#1 was skipped" in event["text"]
        why = here.hw("why", "clean").good().out
        assert (
            "skipped (`skip: true`), which counts as success" in why and "only runs manually, as with `hw run`" in why
        )
        assert "skipped because of `skip: true`: clean" in here.hw("status").good().out
        assert "triggers do not run the command" in here.hw("status", "clean").good().out
        assert here.hw("status", "clean", "--json").json["instances"][0]["last"]["skipped"]
        assert "will be skipped and count as successful" in here.hw("next", "clean").out

        assert "it was skipped (`skip: true`); use `hw run clean` to run it" in here.hw("logs", "clean").good().err

        here.hw("run", "clean").good()
        assert "it was skipped" not in here.hw("logs", "clean").good().err
        assert (here.folder / "cleaned").exists()

        (here.root / "shop").mkdir()
        (here.root / "shop/app.yaml").write_text(APP)
        here.hw("deploy", str(here.root / "shop")).good()
        assert here.units()["migrate"]["reason"].startswith("skipped")
        here.hw("app", "rm", "shop").good()
        expected_message = "no output from shop/migrate, which was removed from the platform\n"
        wait_for(lambda: here.hw("logs", "shop/migrate").err == expected_message, "`hw logs` to say that it is gone")
