"""A basic end-to-end test: boot, the system process and two services, from startup to shutdown."""

import os
import signal

from headworks.host.boot_process import hello, stop_boot
from support.platform import running, service
from support.processes import alive
from support.waiting import wait_for


def test_two_services_run_from_start_to_shutdown() -> None:
    with running() as platform:
        platform.apply(
            service("db", ["sleep", "1000"]),
            service("web", ["sleep", "1000"], depends_on={"main/db": "ready"}),
        )
        db, web = platform.until_found("main/db", "ready"), platform.until_found("main/web", "ready")
        assert alive(db["pid"]) and alive(web["pid"])

        os.kill(web["pid"], signal.SIGKILL)
        again = platform.until_other_run("main/web", than=web["run"])
        assert (again["restarts"], again["exit"]["signal"]) == (1, "KILL")

        platform.kill_system()
        assert platform.instance("main/web")["pid"] == again["pid"]
        assert platform.instance("main/db")["pid"] == db["pid"]
        assert alive(again["pid"]) and alive(db["pid"])

        request = platform.ask("stop", "web")
        assert request["status"] == "done", request
        stopped = platform.instance("web")
        assert (stopped["wanted"], stopped["found"], stopped["pid"]) == ("down", "inactive", None)
        wait_for(lambda: not alive(again["pid"]), "the end of web")

        assert stop_boot(platform.home)
        assert hello(platform.home) is None
        assert not alive(db["pid"])
