"""A cause is shown only as long as it lasts."""

from support.cli import site
from support.waiting import wait_for


def test_a_repaired_service_shows_no_old_cause() -> None:
    with site() as here:
        script = here.folder / "serve.sh"
        here.write(f"services: {{web: {{command: [sh, {script}], ready: spawned}}}}")
        script.write_text("echo 'cat: settings: No such file or directory'; exit 1")
        here.hw("up", str(here.folder), "-d").good()
        wait_for(lambda: "a required file or program is missing" in here.hw("why", "web", "--json").json["cause"])
        script.write_text("exec sleep 1000")
        here.hw("start", "web")
        why = wait_for(lambda: (why := here.hw("why", "web", "--json").json)["found"] == "ready" and why, "the repair")
        assert (why["cause"], why["output"]) == ("", [])
