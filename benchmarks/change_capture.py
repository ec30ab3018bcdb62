"""The CPU time of change capture, beside pg_recvlogical.

    python benchmarks/change_capture.py

Both read the same backlog of updates to pgbench's accounts. pg_recvlogical writes the undecoded messages to a file;
the stage commits JSON records to a topic. The times exclude the start of Python, the snapshot and the broker.
"""

import argparse
import resource
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

import machine
import psutil
import pytest

from headworks.client import Client
from headworks.model.stage.specs import StageSpec
from headworks.stage.running import tune_garbage_collector
from support.cli import site
from support.postgresql import NO_SYNC, Server, postgresql, program
from support.stages import catch_up, stages_by_hand

SETTINGS = (*NO_SYNC, "-c", "wal_level=logical", "-c", "max_slot_wal_keep_size=4GB")
ACCOUNTS = 100_000
UPDATES = """do $$ begin for low in 1..{rows} by {step} loop
update pgbench_accounts set abalance = abalance + 1 where aid between low and low + {step} - 1; commit;
end loop; end $$"""


def peer_cpu_s(server: Server, url: str) -> float:
    """Read the slot `peer` to the end of the WAL."""
    end = server.ask("select pg_current_wal_lsn()")
    publication = server.ask("select pubname from pg_publication")
    options = ["--start", "-Speer", f"-E{end}", "-oproto_version=1", f"-opublication_names={publication}"]
    with tempfile.NamedTemporaryFile() as file:
        before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
        subprocess.run([program("pg_recvlogical"), "-d", url, "-f", file.name, *options], check=True)
        return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rows", type=int, default=ACCOUNTS, help="a multiple of 1000, up to 100000")
    rows = parser.parse_args().rows
    print(
        f"{machine.describe()}\n\n| rows per transaction | stage | pg_recvlogical | ratio | WAL sender |\n{'|---' * 5}|"
    )
    with postgresql(SETTINGS) as server, site() as here, pytest.MonkeyPatch.context() as patch:
        here.up("topics: {changes: {}}")
        subprocess.run([program("pgbench"), "-iq", url := server.url("postgres")], check=True, capture_output=True)
        with stages_by_hand(Client(here.home).call("POST", "/v1/topics")["bootstrap"], patch) as start:
            patch.setattr("headworks.stage.delivery.READ_S", 0.5)
            delivery = catch_up(start(StageSpec(f"{url}?table=pgbench_accounts&capture=changes", ("changes",))))
            server.ask("select pg_create_logical_replication_slot('peer', 'pgoutput')")
            tune_garbage_collector()
            for step in (1, 1000):
                delivery._close()
                server.ask(UPDATES.format(rows=rows, step=step))
                peer_s, delivered, began = peer_cpu_s(server, url), delivery.progress.delivered, time.process_time()
                assert catch_up(delivery).progress.delivered == delivered + rows
                stage_s = time.process_time() - began
                sender = psutil.Process(int(server.ask("select pid from pg_stat_replication")))
                sender_s = sum(sender.cpu_times()[:2])
                print(f"| {step:,} | {stage_s:.2f} s | {peer_s:.2f} s | {stage_s / peer_s:.1f} | {sender_s:.2f} s |")


if __name__ == "__main__":
    main()
