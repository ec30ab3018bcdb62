"""What another user of the machine can see of a platform: through the broker's port, and in the files of its home."""

import os
import subprocess
from collections.abc import Iterable, Iterator
from functools import partial
from pathlib import Path

import pytest

from headworks.errors import Denied, Error
from headworks.streams.client.embedded import EmbeddedClient
from headworks.streams.client.interface import START
from support.cli import Site, site
from support.other_users import NOBODY, as_nobody, is_answered, read_as_shop
from support.processes import end_tree
from support.terminal import Terminal
from support.waiting import wait_for

PLATFORM = """
topics: {orders: {}}
services:
  talker: {command: [sh, -c, "echo my password is hunter2; exec sleep 86400"], ready: {log: password}}
"""
pytestmark = [pytest.mark.ordered, pytest.mark.skipif(os.getuid() != 0, reason="needs root: becoming another user")]


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    with site() as test_site:
        test_site.root.chmod(0o711)  # as a home below /home may be
        test_site.up(f"shared_topics: '*'\n{PLATFORM}")
        test_site.hw("store", "put", "/user/key", "hunter2").good()
        test_site.hw("topic", "produce", "orders", "hunter2").good()
        session = Terminal(test_site, "session", "-c", "password = hunter2", "--for", "300s")
        try:
            wait_for(
                lambda: "runtime.sessions." in test_site.hw("topic", "ls", "--all").out, "the topics of the session"
            )
            yield test_site
        finally:
            end_tree(session.pid)
            session.hang_up()


def seen(address: str, others: Iterable[str] = ()) -> dict[str, str]:
    """Map each topic to `read` or to the kind of refusal that this user gets. `others` are unlisted topics."""
    results = {}
    with EmbeddedClient(address, 30.0) as cluster:
        listed = list(cluster.topics())
        for name in {*listed, *others}:
            try:
                results[name] = "read" if list(cluster.fetch(cluster.offsets([(name, 0)], START), 1000)) else "nothing"
            except Error as error:
                results[name] = type(error).__name__
        assert all(results[name] in ("read", "nothing") for name in listed)
    return results


def test_output_store_and_commands_are_not_served_to_other_users(here: Site) -> None:
    address = here.hw("status", "--json").json["bootstrap"]
    own = seen(address)
    (session,) = (name for name in own if name.startswith("runtime.sessions.") and name.endswith(".data"))
    assert {own[name] for name in ("logs", "events", "store.changes", "runtime.boot.requests", session)} == {"read"}
    visible = as_nobody(lambda: seen(address, own))
    assert visible.pop("orders") == "read"
    visible.pop("__consumer_offsets", None)
    assert set(visible.values()) == {Denied.__name__}, visible


def test_the_configuration_controls_sharing_with_other_users(here: Site) -> None:
    address = here.hw("status", "--json").json["bootstrap"]
    here.write(f"shared_topics: [events]\n{PLATFORM}")
    here.hw("apply", str(here.folder)).good()

    def changed() -> bool:
        visible = as_nobody(lambda: seen(address, ["events", "orders", "logs"]))
        return (visible["events"], visible["orders"], visible["logs"]) == ("read", "Denied", "Denied")

    wait_for(changed, "the broker to have heard of it")
    assert seen(address)["orders"] == "read"


def test_a_unit_without_topics_gives_its_user_no_access() -> None:
    unit = "services: {{hub: {{command: [sleep, infinity], directory: /, user: nobody, uses_topics: {}}}}}"
    with site() as here:
        here.root.chmod(0o711)
        for uses_topics, outcome in (("true", "read"), ("false", "Denied")):
            here.up(f"topics: {{orders: {{}}}}\n{unit.format(uses_topics)}")
            here.hw("topic", "produce", "orders", "1").good()
            address = here.hw("status", "--json").json["bootstrap"]
            look = partial(as_nobody, partial(seen, address, ["orders"]))
            wait_for(lambda look=look, outcome=outcome: look()["orders"] == outcome, outcome)


def test_other_users_log_in_if_configured(here: Site) -> None:
    """The platform's own user needs no login, and `hw status` reports users who cannot log in."""
    address = here.hw("status", "--json").json["bootstrap"]
    secret = here.home / "secrets" / "shop"
    secret.parent.mkdir(mode=0o700, exist_ok=True)
    secret.touch(mode=0o600)
    secret.write_text("hunter2\n")
    assert is_answered(address) and as_nobody(lambda: is_answered(address))
    broker = here.pid("broker")
    users = 'users: {shop: {password: "${secret:shop}", read: orders}}'
    here.write(f"broker: {{local_login: true, {users}}}\n{PLATFORM}")
    here.hw("apply", str(here.folder)).good()
    wait_for(lambda: not as_nobody(lambda: is_answered(address)), "the broker to have heard of it")
    assert is_answered(address) and here.pid("broker") == broker
    assert as_nobody(lambda: read_as_shop(address)) == "hunter2"
    assert "hunter2" not in (here.home / "runtime" / "broker" / "access").read_text()
    secret.chmod(0o644)
    wait_for(lambda: "'shop' cannot log in: other users can read" in here.hw("status").out, "the report")
    assert "'shop' cannot log in" in here.hw("doctor", "broker-limits").out
    secret.chmod(0o600)


def test_no_file_of_a_home_leaks_activity_to_other_users(here: Site) -> None:
    """This includes users with the same primary group."""
    files = [str(path) for path in here.home.rglob("*") if path.is_file() and not path.is_symlink()]
    script = 'while read -r file; do [ -r "$file" ] && grep -l "hunter2\\|sleep" "$file"; done; true'
    tried = subprocess.run(
        ["sh", "-c", script],
        input="\n".join(files),
        text=True,
        capture_output=True,
        user=NOBODY,
        extra_groups=[],
        check=True,
    )
    assert tried.stdout == ""
    assert len(files) > 30 and any(b"hunter2" in Path(file).read_bytes() for file in files)
