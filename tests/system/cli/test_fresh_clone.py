"""What a CI job does with a repository: check it without secrets or a server, and sync the secrets."""

import json
import subprocess

from support.cli import HW, site
from support.waiting import TIMEOUT_S

PLATFORM = """
vars: {region: north}
alerts: {to: ["${secret:pager}"]}
services:
  db: {use: postgresql}
  vendor: {command: [/opt/vendor/server], user: vendor, env: {KEY: "${secret:key}"}, env_file: /etc/vendor.env}
"""
APP = """
app: shop
build_env: {TOKEN: "${secret:registry}", REGION: "${region}"}
test: [[sh, check.sh]]
services:
  web: {command: [./built], bind: [db], env: {KEY: "${secret:key}"}}
"""


def test_a_platform_and_an_app_are_checked_without_secrets_or_a_server():
    with site() as here:
        file, app = str(here.write(PLATFORM)), here.root / "shop"
        app.mkdir()
        (app / "app.yaml").write_text(APP)
        (app / "check.sh").write_text('echo "token $TOKEN"; [ "$REGION $TOKEN" = "north from-the-job" ]')
        assert "add `--offline`" in here.hw("validate").err
        here.hw("validate", "--offline").good()
        assert "--config" in here.hw("validate", "--offline", folder=app).err
        here.hw("validate", "--config", file, folder=app).good()
        assert "--offline" in here.hw("test", str(app)).err
        assert here.hw("test", "--offline", "--config", file, folder=app).code == 1
        inside = app.rename(here.folder / "shop")
        assert "from-the-job" not in here.hw("test", "--offline", str(inside), env={"TOKEN": "from-the-job"}).good().err
        here.write(PLATFORM.replace("user:", "usr:"))
        assert here.hw("validate", "--offline").code == 2 and not here.home.exists()


def test_syncing_restarts_only_the_users_of_changed_secrets_and_repeats_a_failed_restart():
    with site() as here:

        def sync(**values):
            options = {"env": here.environment(), "capture_output": True, "text": True, "timeout": TIMEOUT_S}
            done = subprocess.run([HW, "secret", "sync", "--json"], input=json.dumps(values), check=False, **options)
            return done.returncode or json.loads(done.stdout)["changed"]

        def pids():
            return [here.units()[name]["pid"] for name in ("one", "two")]

        assert sync(a="first-a", b="first-b") == ["a", "b"]
        here.up("""
services:
  one: {command: [sleep, "600"], env: {A: "${secret:a}"}}
  two: {command: [sleep, "600"], env: {B: "${secret:b}"}}
tasks:
  account: {command: [test, "!", -e, broken], trigger: on-apply, env: {B: "${secret:b}"}}
""")
        before = pids()
        assert sync(a="first-a\n", b="first-b") == []
        assert sync(a="second-a", b="") == 2
        (here.folder / "broken").touch()
        assert sync(a="first-a", b="second-b") == 1 and pids() == before
        (here.folder / "broken").unlink()
        assert sync(a="first-a", b="second-b") == ["b"]
        assert pids()[0] == before[0] and pids()[1] != before[1]
        assert sync(a="first-a", b="second-b") == []
