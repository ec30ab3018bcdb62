"""A user's recipe, a binding and a secret, with a server that needs only Python."""

import sys
from http.client import HTTPConnection
from urllib.parse import urlsplit

from support.ports import free_port
from support.recipes import IDLE, environment_of, service_site
from support.secret_commands import set_secret
from support.waiting import TIMEOUT_S, wait_for

# A file server on which each account is a file named after its password.
RECIPE = """
users: [root]
ports: {port: %d}
service:
  command: ["%s", -m, http.server, -b, 127.0.0.1, -d, "${data_dir}", "${port}"]
  env: {DATA_DIR: "${data_dir}"}
  ready: {tcp: "${port}"}
  data: true
accounts: [sh, accounts.sh]
binding: {FILES_URL: "http://127.0.0.1:${port}/${password}.txt"}
"""
ACCOUNTS = """
set -eu
cd "$DATA_DIR"
touch index.html
rm -f ./*.txt
printenv ACCOUNTS | while read -r username password _; do echo "$username" >"$password.txt"; done
"""
PLATFORM = f"""
secrets: {{token: generate}}
services:
  files: {{use: ./files}}
  api: {{{IDLE}, env: {{TOKEN: "${{secret:token}}"}}, bind: [files]}}
"""


def status_of(url: str) -> int:
    connection = HTTPConnection(urlsplit(url).netloc, timeout=TIMEOUT_S)
    connection.request("GET", urlsplit(url).path)
    with connection.getresponse() as response:
        return response.status


def test_a_unit_gets_an_account_and_a_secret_and_loses_the_account_when_unbound() -> None:
    with service_site() as here:
        (here.folder / "files").mkdir()
        (here.folder / "files/recipe.yaml").write_text(RECIPE % (free_port(), sys.executable))
        (here.folder / "files/accounts.sh").write_text(ACCOUNTS)
        here.up(PLATFORM)
        environment = environment_of(here, "api")
        assert status_of(environment["FILES_URL"]) == 200
        assert len(environment["TOKEN"]) == 48

        set_secret(here, "token", "a new value").good()
        assert environment_of(here, "api")["TOKEN"] == "a new value"

        here.write(PLATFORM.replace(", bind: [files]", ""))
        here.hw("apply").good()
        wait_for(lambda: status_of(environment["FILES_URL"]) == 404, "the account to be revoked")
