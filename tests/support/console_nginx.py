"""A real nginx in front of the console, with the settings of docs/operations/console.md."""

import re
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import urlsplit

from support.debian_programs import unpacked
from support.docs import ROOT
from support.ports import free_port
from support.waiting import wait_for

PATH = "/plant-7/"
CONFIG = """daemon off; master_process off; pid {folder}/pid; error_log stderr;
events {{}}
http {{
    access_log off;
    client_body_temp_path {folder}/1; proxy_temp_path {folder}/2; fastcgi_temp_path {folder}/3;
    uwsgi_temp_path {folder}/4; scgi_temp_path {folder}/5;
    server {{ listen 127.0.0.1:{port}; {location} }}
}}
"""


@contextmanager
def nginx(folder: Path, port: int, console: str, *, login: bool = True) -> Iterator[None]:
    """Proxy the console with the manual's configuration. `alice` has the password `pump`. Without `login`, nginx does
    not authenticate, and browsers use login links.
    """
    page = (ROOT / "docs/operations/console.md").read_text()
    location = page.partition("```nginx\n")[2].partition("```")[0]
    location = location.replace("127.0.0.1:8470", console).replace("/etc/nginx/users", f"{folder}/users")
    if not login:
        location = re.sub(r".*(auth_basic|X-Forwarded-).*", "", location)
        location = location.replace("proxy_http_version", "proxy_set_header Host $http_host; proxy_http_version")
    (folder / "nginx.conf").write_text(CONFIG.format(folder=folder, port=port, location=location))
    secret = subprocess.run(["openssl", "passwd", "-apr1", "pump"], check=True, capture_output=True, text=True).stdout
    (folder / "users").write_text(f"alice:{secret}")
    command = [unpacked("nginx") / "usr/sbin/nginx", "-p", folder, "-e", "stderr", "-c", folder / "nginx.conf"]
    with (folder / "log").open("wb") as log, subprocess.Popen(command, stdout=log, stderr=log) as process:
        try:
            wait_for(lambda: socket.create_connection(("127.0.0.1", port)).close() is None, "nginx")
            yield
        finally:
            process.terminate()


@contextmanager
def through_nginx(link: str) -> Iterator[str]:
    """Run nginx, and yield the login link rewritten to its `PATH`."""
    console, port = urlsplit(link).netloc, free_port()
    with tempfile.TemporaryDirectory() as folder, nginx(Path(folder), port, console, login=False):
        yield link.replace(f"{console}/", f"127.0.0.1:{port}{PATH}", 1)
