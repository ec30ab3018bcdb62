"""An update halted by a broken change is reported with a hint, and no command waits for it to finish."""

from support.cli import site


def test_a_waiting_client_is_notified_when_an_update_is_stopped() -> None:
    with site() as here:
        here.up('services: {web: {command: [sleep, "86400"], instances: 2, ready: spawned}}')
        here.write("services: {web: {command: [sh, -c, exit 7], instances: 2, ready: spawned}}")
        waited = here.hw("up", str(here.folder), "--wait")
        assert waited.code == 1
        cause = "web.2 failed with the new configuration: exited with status 7"
        assert f"web.1 keeps the previous configuration: {cause}" in waited.err
        assert "apply a corrected or the previous configuration" in waited.err
        assert "update stopped: web.2 failed" in here.hw("ps").out
        status = here.hw("status")
        assert status.code == 3
        assert "web.1 keeps the previous configuration because web.2 failed" in status.out
        assert "until you fix or revert the configuration" in here.hw("why", "web.1").out

        here.write("services: {web: {command: [sh, -c, exit 7], instances: 1, ready: spawned}}")
        pid = here.units()["web.1"]["pid"]
        assert here.hw("up", str(here.folder), "--wait").code == 1
        assert set(here.units()) == {"web.1"} and here.units()["web.1"]["pid"] == pid, "the healthy one stays"
        assert "web.2 failed with the new configuration before" in here.hw("status").out
