"""A service reloads when its watched files change, including across a replacement of the system process."""

from pathlib import Path

from msgspec.structs import replace

from headworks.model.specs import Ready, UnitSpec, Watch
from support.platform import Platform, running, service
from support.waiting import wait_for

READS = "trap 'cat config/*.toml' HUP; cat config/*.toml; echo up; while :; do sleep 0.05; done"


def reader(name: str, folder: Path, reload: str | None = None) -> UnitSpec:
    unit = service(name, ["/bin/sh", "-c", READS], ready=Ready("log", pattern="up"))
    watch = Watch(((f"{folder}/config/", "*.toml"),), settle_s=0.5)
    return replace(unit, directory=str(folder), watch=watch, reload_signal=reload)


def asked(platform: Platform) -> list[str]:
    """The requests of `watch:`, the oldest first."""
    requests = platform.get("/v1/requests")["requests"]
    return [one["by"] for one in sorted(requests, key=lambda one: one["at"]) if one["by"].startswith("watch")]


def test_changed_files_restart_or_reload_a_service_once(tmp_path: Path) -> None:
    config = tmp_path / "config"
    config.mkdir()
    (config / "a.toml").write_text("one\n")
    with running() as platform:
        platform.apply(reader("web", tmp_path), reader("api", tmp_path, reload="HUP"))
        pids = {name: platform.until_found(f"main/{name}", "ready")["pid"] for name in ("web", "api")}

        def has_read(name: str, text: str) -> bool:
            return any(line["text"] == text for line in platform.get(f"/v1/logs?name={name}")["lines"])

        (config / "a.toml").write_text("two\n")
        (config / "ignored.txt").write_text("two\n")
        wait_for(lambda: has_read("web", "two") and has_read("api", "two"), "the new file to be read")
        web = platform.until_found("main/web", "ready")
        assert (web["run"], platform.instance("main/api")["pid"]) == ("main/web#2", pids["api"])
        assert [by for by in asked(platform) if "a.toml" in by and "ignored" not in by] == asked(platform)

        # Many files count as one change, even if the system process was down when they changed.
        before = len(asked(platform))
        platform.kill_system()
        for number in range(50):
            (config / f"{number}.toml").write_text("three\n")
        wait_for(lambda: has_read("web", "three") and has_read("api", "three"), "the new files to be read")
        platform.until_found("main/web", "ready")
        assert len(asked(platform)) == before + 2

        # A stopped service stays stopped, and reads the new file at its next start.
        platform.ask("stop", "main/web")
        (config / "a.toml").write_text("four\n")
        assert platform.ask("start", "main/web")["status"] == "done"
        wait_for(lambda: has_read("api", "four"), "the other service to read it")
        assert platform.instance("main/web")["run"] == "main/web#4"
