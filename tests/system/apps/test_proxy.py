"""Services with `proxy:` lose no requests: real nginx, gunicorn and npm under load from keep-alive clients."""

import json
import os
import re
import signal
import socket
import ssl
import sys
import threading
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from pathlib import Path

import pytest

from headworks.home import Layout
from support.certificates import self_signed
from support.cli import SLEEPER, Done, Site, site
from support.conda import channel
from support.debian_programs import unpacked
from support.ports import free_port
from support.sizes import slow_except
from support.waiting import wait_for

WSGI = """
def application(environ, respond):
    environ["wsgi.input"].read()
    respond("STATUS X" if environ["PATH_INFO"] != "/health" else "200 OK", [])
    return [b"RELEASE"]
"""
NODE = """
const fs = require("fs");
require("http").createServer((request, response) => {
  response.statusCode = STATUS;
  const finish = () => response.end(process.env.GREETING || "RELEASE");
  if (request.url !== "/slow") return setTimeout(finish, 20);
  response.write("slow ");
  const timer = setInterval(() => fs.existsSync("finish") && (clearInterval(timer), finish()), 20);
}).listen(process.env.PORT, "127.0.0.1");
"""
SERVICES = {  # a smoke test catches the broken release of the first, the default readiness check that of the second
    "gunicorn": f"command: [{sys.executable}, -m, gunicorn, -b, '127.0.0.1:$PORT', wsgi], ready: {{http: /health}}, "
    "upgrade: {healthy_for: 200ms, smoke: [{http: /, timeout: 20s, failures: 1}]}",
    "npm": "command: [npm, start], env: {npm_config_update_notifier: 'false'}, "
    "ready: {within: WITHIN}, upgrade: {healthy_for: 200ms}",
}


@pytest.fixture
def here(monkeypatch: pytest.MonkeyPatch) -> Iterator[Site]:
    monkeypatch.setenv("PATH", f"{unpacked('nginx')}/usr/sbin:{os.environ['PATH']}")
    with site() as platform:
        yield platform


def write_programs(directory: Path, release: str, status: int = 200) -> None:
    for name, text in (("wsgi.py", WSGI), ("server.js", NODE)):
        (directory / name).write_text(text.replace("RELEASE", release).replace("STATUS", str(status)))
    (directory / "package.json").write_text(json.dumps({"scripts": {"start": "node server.js"}}))


def deploy(here: Site, server: str, port: int, release: str, status: int = 200) -> Done:
    (source := here.root / release).mkdir()
    write_programs(source, release, status)
    service = SERVICES[server].replace("WITHIN", "60s" if status == 200 else "8s")
    (source / "app.yaml").write_text(
        f"version: 2\napp: shop\nrelease: {release}\nservices:\n  web: {{proxy: {port}, {service}}}\n"
    )
    return here.hw("deploy", str(source))


def web(proxy: object, more: str = "") -> str:
    return f"services:\n  web: {{command: [node, server.js], proxy: {proxy}, {more}}}\n"


def get(port: int) -> str:
    with closing(HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        connection.request("GET", "/")
        return connection.getresponse().read().decode()


@contextmanager
def load(port: int, *bodies: str) -> Iterator[None]:
    """Send POSTs, which nothing retries, and require status 200 with exactly these bodies."""
    stop = threading.Event()

    def client() -> Counter[str]:
        results = Counter[str]()
        with closing(HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
            while not stop.wait(0.01):
                try:
                    connection.request("POST", "/", b"order")
                    response = connection.getresponse()
                    results[f"{response.status} {response.read().decode()}"] += 1
                except (OSError, HTTPException) as error:
                    results[repr(error)] += 1
                    connection.close()
        return results

    with ThreadPoolExecutor(4) as threads:
        clients = [threads.submit(client) for _ in range(4)]
        try:
            yield
        finally:
            stop.set()
    results = sum((each.result() for each in clients), Counter[str]())
    assert set(results) == {f"200 {body}" for body in bodies}, results


@pytest.mark.parametrize("server", slow_except(SERVICES, "gunicorn"))
def test_good_and_broken_releases_and_a_rollback_lose_no_request(here: Site, server: str) -> None:
    here.up(SLEEPER)
    port = free_port()
    deploy(here, server, port, "v1").good()
    with load(port, "v1", "v2"):
        deploy(here, server, port, "v2").good()
        assert get(port) == "v2" and set(here.units()) == {"sleeper", "web"}
        pid = here.units()["web"]["pid"]
        broken = deploy(here, server, port, "v3", 500)
        assert broken.code == 6 and "HTTP 500" in broken.out + broken.err, broken
        assert here.units()["web"]["pid"] == pid
        here.hw("rollback", "shop").good()
        assert get(port) == "v1"
    addresses = {app["name"]: app["addresses"] for app in here.hw("app", "ls", "--json").good().json["apps"]}
    assert addresses == {"main": [], "shop": [f"http://127.0.0.1:{port}"]}


@pytest.mark.slow
def test_a_restart_drains_across_a_killed_system_process(here: Site) -> None:
    port = free_port()
    write_programs(here.folder, "v1")
    here.up(web(port, "ready: {tcp: $PORT}"))
    with (
        load(port, "v1", "v2"),
        closing(HTTPConnection("127.0.0.1", port, timeout=60)) as slow,
        ThreadPoolExecutor() as threads,
    ):
        slow.request("GET", "/slow")
        response = slow.getresponse()
        write_programs(here.folder, "v2")
        restart = threads.submit(here.hw, "restart", "web")
        here.until("web", "stopping")
        os.kill(killed := here.pid("system"), signal.SIGKILL)
        wait_for(lambda: here.pid("system") != killed and "open requests" in here.hw("why", "web").out, "the drain")
        (here.folder / "finish").touch()
        assert response.read() == b"slow v1"
        restart.result().good()
        assert set(here.units()) == {"web"}
        here.hw("status").good()
        (here.folder / "server.js").write_text("process.exit(7)")
        failed = here.hw("restart", "web")
        assert failed.code and "exited with status 7" in failed.out + failed.err, failed


@pytest.mark.slow
def test_apply_changes_settings_and_instances_without_losing_a_request(here: Site) -> None:
    port = free_port()
    write_programs(here.folder, "v1")
    here.up(web(port))
    here.hw("doctor", "addresses").good()
    with load(port, "v1", "hello"):
        for more, names in (("", {"web"}), ("instances: 2", {"web.1", "web.2"}), ("", {"web"})):
            here.write(web(port, f"env: {{GREETING: hello}}, {more}"))
            here.hw("apply").good()
            expected = dict.fromkeys(names, "ready")
            wait_for(lambda goal=expected: {name: unit["found"] for name, unit in here.units().items()} == goal)
            assert get(port) == "hello"
    here.write(SLEEPER)
    here.hw("apply").good()
    wait_for(lambda: not (here.home / Layout.PROXY_FOLDER / "edge/pid").exists(), "nginx to stop")


@pytest.mark.slow
def test_a_proxy_failure_fails_the_deployment_and_shows_in_the_status(here: Site) -> None:
    here.up(SLEEPER)
    port, occupied = free_port(), free_port()
    deploy(here, "gunicorn", occupied, "v0").good()
    deploy(here, "gunicorn", port, "v1").good()
    with wait_for(lambda: socket.create_server(("127.0.0.1", occupied))), load(port, "v1"):
        failed = deploy(here, "gunicorn", occupied, "v2")
        assert failed.code == 6 and "Address already in use" in failed.out + failed.err, failed
        assert "Address already in use" in " ".join(here.hw("status").out.split())
        failed = here.hw("rollback", "shop", "v0")
        assert failed.code and "still serves v1" in failed.out + failed.err, failed
        assert here.hw("status").code == 3


@pytest.mark.slow
def test_an_nginx_that_cannot_start_fails_the_deployment(here: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    (wrapper := here.root / "nginx").write_text(f'#!/bin/sh\nexec {unpacked("nginx")}/usr/sbin/nginx -g "typo;" "$@"')
    wrapper.chmod(0o755)
    monkeypatch.setenv("PATH", f"{here.root}:{os.environ['PATH']}")
    here.up(SLEEPER)
    failed = deploy(here, "gunicorn", free_port(), "v1")
    assert failed.code == 6 and 'unknown directive "typo"' in failed.out + failed.err, failed


@pytest.mark.slow
def test_a_missing_nginx_is_downloaded_before_anything_changes(here: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    (too_old := here.root / "nginx").write_text("#!/bin/sh\necho nginx/1.18.0 >&2")  # hides the machine's nginx
    too_old.chmod(0o755)
    monkeypatch.setenv("PATH", f"{here.root}:{os.environ['PATH']}")
    channel("nginx")
    here.up(SLEEPER)
    here.write(web(port := free_port()))
    write_programs(here.folder, "v1")
    assert "download for proxy: nginx" in here.hw("plan").out
    failed = here.hw("apply", env={"HEADWORKS_PACKAGES": str(here.root / "empty")})
    assert failed.code and "apt install nginx" in failed.err and set(here.units()) == {"sleeper"}, failed
    here.hw("apply").good()
    here.until("web", "ready")
    assert get(port) == "v1"


@pytest.mark.slow
def test_a_renewed_certificate_is_loaded_and_a_corrupt_one_is_reported(here: Site) -> None:
    port, pem = free_port(), here.home / "secrets/shop.test.pem"
    pem.parent.mkdir(parents=True, mode=0o700)

    def issue(name: str = "shop.test", days: tuple[int, int] = (-1, 30)) -> str:
        pem.write_text(self_signed(name, *days))
        return pem.read_text()

    def served() -> str:
        return ssl.get_server_certificate(("127.0.0.1", port))

    first = issue()
    write_programs(here.folder, "v1")
    here.up(web(f"{{listen: {port}, name: shop.test, tls: true}}"))
    context = ssl.create_default_context(cafile=pem)
    with context.wrap_socket(socket.create_connection(("127.0.0.1", port)), server_hostname="shop.test") as connection:
        connection.sendall(b"GET / HTTP/1.0\r\n\r\n")
        assert connection.recv(100).startswith(b"HTTP/1.1 200")
    pem.write_text("truncated")
    wait_for(lambda: "cannot use the certificate" in here.hw("status").out, "the fault")
    assert served() in first
    for replacement, problem in (
        ({"days": (-30, -1)}, "it expired"),
        ({"name": "other.test"}, "issued for other.test"),
    ):
        issue(**replacement)
        wait_for(lambda problem=problem: problem in " ".join(here.hw("status").out.split()), "the rejection")
        assert served() in first
    assert here.hw("secret", "rm", "shop.test.pem").code and pem.exists()
    second = issue()
    wait_for(lambda: served() in second and here.hw("status").code == 0, "the renewed certificate")


def test_late_and_large_request_bodies_keep_the_connection_open(here: Site) -> None:
    write_programs(here.folder, "v1")
    here.up(web(port := free_port()))
    with closing(HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        for size in (5, 5, 200_000):
            connection.request("POST", "/", headers={"Content-Length": str(size)})
            assert [get(port), get(port)] == ["v1", "v1"]  # time for the service to respond without the body
            connection.send(b"x" * size)
            assert connection.getresponse().read() == b"v1"
        connection.request("POST", "/", headers={"Content-Length": str(2**30)})
        assert connection.getresponse().status == 413


def test_the_console_is_served_over_https(here: Site) -> None:
    port, pem = free_port(), here.home / "secrets/localhost.pem"
    pem.parent.mkdir(parents=True, mode=0o700)
    pem.write_text(self_signed("localhost", -1, 60))
    https = f"{{name: localhost, listen: {port}, path: /ops, tls: true}}"
    here.up(f"console: {{listen: '127.0.0.1:{free_port()}', https: {https}}}\n")
    origin, context = f"https://localhost:{port}", ssl.create_default_context(cafile=pem)
    link = next(word for word in here.hw("console").good().out.split() if word.startswith(f"{origin}/ops/"))

    def request(method, path, body=None, **headers):
        with closing(HTTPSConnection("localhost", port, context=context, timeout=60)) as connection:
            connection.request(
                method, f"/ops/{path}", body, {"Origin": origin, "Content-Type": "application/json"} | headers
            )
            with connection.getresponse() as response:
                return response.status, response.getheader("Set-Cookie")

    assert request("GET", "api/v1/units")[0] in (401, 403)
    status, cookie = request("POST", "session", json.dumps({"secret": re.split("[=/#]", link)[-1]}))
    assert status == 200 and "Secure" in cookie
    upgrade = {"Upgrade": "websocket", "Sec-WebSocket-Version": "13", "Sec-WebSocket-Key": "A" * 22 + "=="}
    assert request("GET", "live", Cookie=cookie.partition(";")[0], Connection="Upgrade", **upgrade)[0] == 101
