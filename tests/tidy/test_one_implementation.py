"""Shared helpers are not reimplemented. Boot is exempt, since it imports nothing else from Headworks."""

import re
from typing import NamedTuple

import pytest

from support.tidy import ROOT
from support.tidy_names import sources


class Concern(NamedTuple):
    """`sign` matches an implementation. `places` lists its owner, then the modules that cannot use it: a socket is not
    a writable file, and the launcher, the terminal relay and the node update script are standalone.
    """

    sign: str
    places: tuple[str, ...]


NODE_SCRIPT = "operations/self_update/node_script.py"
CONCERNS = {
    "HTTP on the wire": Concern(
        r'HTTP/1\.1\\r|startswith\(b?"HTTP/|b"transfer-encoding"', ("foundation/http_client.py",)
    ),
    "replacing a file": Concern(
        r"(os\.replace|(?<!\.)replace_file)\((new|temporary)|(os\.fsync|sync_all)\(file|(new|fresh)\.replace\(",
        (
            "foundation/files.py",
            "foundation/disk_reserve.py",
            "native/posix/connections.py",
            "native/posix/services.py",
            "host/launcher.py",
        ),
    ),
    "tables of the machine": Concern(
        r'"/proc/(net/tcp|self/mountinfo|sys/kernel/random/boot_id)',
        ("foundation/procfs.py", "native/posix/clocks.py", "host/launcher.py"),
    ),
    "the state of a process": Concern(r'/proc/{\w+}/stat"', ("native/linux/processes.py",)),
    "the command line of a process": Concern(
        r'/proc/{\w+}/cmdline|[/,] "cmdline"', ("native/linux/processes.py", NODE_SCRIPT)
    ),
    "the environment of a process": Concern(r'[/"]environ"', ("native/linux/processes.py", "host/terminal_relay.py")),
    "the list of processes": Concern(r'(listdir|scandir|Path)\("/proc/?"\)', ("native/linux/processes.py",)),
    "paths of a home": Concern(  # but for the example in the docstring of the store and of values
        r'(?<!open_store\(home / )(?<!open_values\(home / )("|}/)runtime[/"]',
        ("home.py", "host/launcher.py", NODE_SCRIPT, "recipes/keepalived/member.py"),
    ),
    "sending to NOTIFY_SOCKET": Concern(r'environ\S*[(\[]"NOTIFY_SOCKET"', ("foundation/sd_notify.py",)),
    "the variables that own processes keep": Concern(r'"LANG", "LC_ALL", "TZ"', ("host/boot_process.py",)),
    "durations for people": Concern(r'\(3_?600, "h"', ("foundation/durations.py",)),
    "waits that double": Concern(
        r"(\w+_s) = min\((2 \* \1|\1 \* 2)|_[sS] \* 2(\.0)? \*\*", ("foundation/durations.py",)
    ),
    "a host before a port": Concern(r'f"\[{[^}]+}\][^"]*" if ":" in', ("foundation/addresses.py",)),
    "a URL without its password": Concern(
        r'url\.rpartition\("@"\)|\[0\]\.rpartition\("@"\)', ("foundation/addresses.py",)
    ),
    "the number of a run": Concern(r'(run|word|name|id)\.r?partition\("#"\)', ("names.py",)),
    "the app of a unit": Concern(
        r'app, _, \w+ = \S+\.partition\("/"|(unit|instance|full)\.partition\("/"', ("names.py",)
    ),
    "relaying a connection": Concern(r"while \w+ := await \w+\.read\(.*\n +\w+\.write\(", ("foundation/relay.py",)),
    "renewing a lease": Concern(r"engine\.lease\(KeepAlive\(", ("store/kept_lease.py",)),
    "keys of the store": Concern(r'key\.split\("/"', ("model/keys.py",)),
    "having boot start or stop a process": Concern(  # own processes, units, rules, and an example in a docstring
        r'(\.call\(|\bask\([^,()]+,)\s*"(spawn|stop)"|\.spawn_many\(',
        (
            "system/processes/own_process.py",
            "system/runs/effects.py",
            "system/runs/rule_stages.py",
            "host/boot_client.py",
        ),
    ),
    "watching an own process": Concern(  # a job runs once, and the loop restarts rules
        r"\.on_own(\.append\(| \+=)",
        ("system/processes/own_process.py", "system/processes/release_jobs.py", "system/runs/rule_stages.py"),
    ),
    "requests to boot on the wire": Concern(  # the second encodes faster, the third only records them
        r'"op":', ("host/boot_protocol.py", "host/boot_client.py", "system/journals/boot_journal.py")
    ),
    "connecting to boot": Concern(  # the second has errors for people; the third listens; the others only see the file
        r"Layout\.BOOT_SOCKET",
        (
            "host/boot_protocol.py",
            "client/boot.py",
            "host/portable_boot/requests.py",
            "operations/doctor/homes.py",
            "operations/backup/selection.py",
        ),
    ),
    "routes of the API": Concern(  # the console is another server
        r"starlette\.(routing|applications)|\.add_(websocket_)?route\(",
        ("system/api/application.py", "console/application.py"),
    ),
}
SOURCES = sources(ROOT / "src/headworks")


@pytest.mark.parametrize("name", CONCERNS)
def test_each_mechanism_is_implemented_once(name: str) -> None:
    sign, places = CONCERNS[name]
    assert {path for path, text in SOURCES.items() if re.search(sign, text)} == set(places), f"use {places[0]}"


def test_journals_are_written_through_the_journal_writer() -> None:
    direct = {path for path, text in SOURCES.items() if "Journal.open(" in text and "JournalWriter(" not in text}
    assert direct == {
        "streams/log/journal.py",  # the example in its docstring
        "system/journals/damage_scan.py",  # appends nothing
        "system/journals/process_folders.py",  # a table without a queue
        "system/unit_data/shared_data_files.py",  # callers wait for the result
        "system/journals/changes.py",  # callers wait for the result
        "system/alarms/episode_journal.py",  # callers wait for the result
        "migrations/alert_history.py",  # runs before the loop
        "host/output/drain.py",  # the output files are its queue
    }, "use streams/log/journal_writer.py"
