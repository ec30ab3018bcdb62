"""What has one implementation is not written a second time. Boot has its own, since it imports nothing of ours."""

from __future__ import annotations

import re
from typing import NamedTuple

import pytest

from support.tidy import ROOT
from support.tidy_names import sources


class Concern(NamedTuple):
    """`sign`: what an implementation contains. `places`: the module that has it, then those that cannot use it: a
    socket is no file to write to, and the launcher and the terminal relay run alone.
    """

    sign: str
    places: tuple[str, ...]


CONCERNS = {
    "HTTP on the wire": Concern(r'HTTP/1\.1\\r|startswith\(b?"HTTP/|b"transfer-encoding"', ("http_client.py",)),
    "replacing a file": Concern(
        r"os\.replace\(new|os\.fsync\(file|(new|fresh)\.replace\(", ("files.py", "sockets.py", "host/launcher.py")
    ),
    "tables of the machine": Concern(r'"/proc/(net/tcp|self/mountinfo|sys/kernel/random/boot_id)', ("procfs.py",)),
    "the state of a process": Concern(r'/proc/{\w+}/stat"', ("host/processes.py",)),
    "the command line of a process": Concern(r'/proc/{\w+}/cmdline|[/,] "cmdline"', ("host/processes.py",)),
    "the environment of a process": Concern(r'[/"]environ"', ("host/processes.py", "host/terminal_relay.py")),
    "the list of processes": Concern(r'(listdir|scandir|Path)\("/proc/?"\)', ("host/processes.py",)),
    "paths of a home": Concern(  # but for the example in the docstring of the store and of values
        r'(?<!open_store\(home / )(?<!open_values\(home / )("|}/)runtime[/"]', ("home.py", "host/launcher.py")
    ),
    "sending to NOTIFY_SOCKET": Concern(r'environ\S*[(\[]"NOTIFY_SOCKET"', ("sd_notify.py",)),
    "the variables that own processes keep": Concern(r'"LANG", "LC_ALL", "TZ"', ("host/boot_process.py",)),
    "durations for people": Concern(r'\(3_?600, "h"', ("durations.py",)),
    "waits that double": Concern(r"(\w+_s) = min\((2 \* \1|\1 \* 2)|_[sS] \* 2(\.0)? \*\*", ("durations.py",)),
    "a host before a port": Concern(r'f"\[{[^}]+}\][^"]*" if ":" in', ("addresses.py",)),
    "a URL without its password": Concern(r'url\.rpartition\("@"\)|\[0\]\.rpartition\("@"\)', ("addresses.py",)),
    "the number of a run": Concern(r'(run|word|name|id)\.r?partition\("#"\)', ("names.py",)),
    "the app of a unit": Concern(
        r'app, _, \w+ = \S+\.partition\("/"|(unit|instance|full)\.partition\("/"', ("names.py",)
    ),
    "relaying a connection": Concern(r"while \w+ := await \w+\.read\(.*\n +\w+\.write\(", ("streams/relay.py",)),
    "renewing a lease": Concern(r"engine\.lease\(KeepAlive\(", ("store/kept_lease.py",)),
    "keys of the store": Concern(r'key\.split\("/"', ("model/keys.py",)),
}
SOURCES = sources(ROOT / "src/headworks")


@pytest.mark.parametrize("name", CONCERNS)
def test_it_is_implemented_once(name: str) -> None:
    sign, places = CONCERNS[name]
    assert {path for path, text in SOURCES.items() if re.search(sign, text)} == set(places), f"use {places[0]}"
