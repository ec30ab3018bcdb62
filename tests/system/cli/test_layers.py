"""`-f` adds a layer to the directory's configuration, and never replaces it."""

from support.cli import SLEEPER, site

EXTRA = "services: {second: {command: [sleep, '86400'], ready: spawned}}\n"


def test_a_layer_without_a_path_overlays_the_platform_of_the_directory() -> None:
    with site(in_process=True) as here:
        here.up()
        pid = here.units()["sleeper"]["pid"]
        (here.folder / "extra.yaml").write_text(EXTRA)
        valid = here.hw("validate", "-f", "extra.yaml", "--json").good().json
        assert valid["units"] == ["main/second", "main/sleeper"]
        planned = here.hw("plan", "-f", "extra.yaml", "--json").good().json
        assert {change["unit"]: change["step"] for change in planned["changes"]} == {
            "main/sleeper": "none",
            "main/second": "create",
        }
        assert "services.second.command" in here.hw("config", "-f", "extra.yaml").good().out
        here.hw("up", "-f", "extra.yaml", "--wait").good()
        units = here.units()
        assert set(units) == {"sleeper", "second"} and units["sleeper"]["pid"] == pid
        again = here.hw("apply", "-f", "platform.yaml", "-f", "extra.yaml").good()
        assert "nothing to change" in again.out, "the folder's own file is not put on top of itself"


def test_a_layer_without_a_base_is_refused() -> None:
    with site() as here:
        (here.folder / "extra.yaml").write_text(f"version: 2\nplatform: test{SLEEPER}")
        for command in ("up", "apply", "plan", "validate", "config"):
            done = here.hw(command, "-f", "extra.yaml")
            assert done.code == 4 and "no platform.yaml in this directory or its parents" in done.err, (command, done)
        assert not here.home.exists()
