"""A user's recipe whose server reads its accounts at startup, used by name in `engines:`."""

import subprocess
import tarfile

from support.ports import free_port
from support.recipes import IDLE, environment_of, service_site
from support.waiting import wait_for

RECIPE = """
programs: {commands: [redis-server]}
ports: {port: 6379}
service:
  command: ["${recipe_dir}/run", "${port}"]
  env: {ACCOUNTS: ""}
  ready: {tcp: "${port}"}
address: &url redis://${username}:${password}@127.0.0.1:${port}/0
binding: {URL: *url}
"""
SCRIPT = """#!/bin/sh
exec redis-server - --bind 127.0.0.1 --port "$1" --save "" <<END
user default off
$(printenv ACCOUNTS | awk '{print "user", $1, "on >" $2, "~* &* +@all"}')
END
"""


def test_the_values_engine_and_a_later_client_share_the_server() -> None:
    with service_site() as here:
        (recipe := here.folder / "cache").mkdir()
        (recipe / "recipe.yaml").write_text(RECIPE)
        (recipe / "run").write_text(SCRIPT)
        base = "engines: {values: 'service:cache'}\n"
        base += f"services:\n  cache: {{use: ./cache, vars: {{port: {free_port()}}}}}\n"
        here.up(base)
        here.up(base + f"  api: {{{IDLE}, bind: cache}}\n")
        here.hw("values", "set", "level", "1.5").good()
        read = ["redis-cli", "--no-auth-warning", "-u", environment_of(here, "api")["URL"], "hgetall", "hw:values"]
        wait_for(lambda: b"[1.5," in subprocess.check_output(read), "the value in Redis")

        here.hw("backup", archive := str(here.root / "backup.tar")).good()
        with tarfile.open(archive) as saved:
            names = {name.rpartition(f"config{recipe}/")[2] for name in saved.getnames()}
        assert {"recipe.yaml", "run"} <= names
