"""Off-site backups of a platform under write load, beside archives.

    python benchmarks/recovery.py

The data is 60% table, 20% topic and 20% objects, and an app writes orders to PostgreSQL, Redis, S3 and a topic. The
repository is a local directory. CPU time covers `hw` with its children, and for a recovery also the servers until they
are ready. The baseline is an archive that is restored from its dump. `--history` first fills the
repository with as many backups as a month retains.
"""

import argparse
import os
import resource
import shutil
import statistics
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

import boto3
import machine
import psutil
import psycopg

from headworks.streams.address import read
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support import orders
from support.cli import Done, Site
from support.recipes import service_site

ROW_BYTES = 1000


def fill(here: Site, size_bytes: int) -> None:
    env = orders.environment(here)
    with psycopg.connect(env["DATABASE_URL"], autocommit=True) as db:
        text = "repeat(md5(n::text), 16) || (select string_agg(md5(n || '.' || i), '') from generate_series(1, 14) i)"
        rows = f"select n, {text} as body from generate_series(1, {size_bytes * 6 // 10 // ROW_BYTES}) n"
        db.execute(f"create table bulk as {rows}")
        db.execute("alter table bulk add primary key (n)")
        db.execute("vacuum bulk")
    keys = {"aws_access_key_id": env["AWS_ACCESS_KEY_ID"], "aws_secret_access_key": env["AWS_SECRET_ACCESS_KEY"]}
    s3 = boto3.client("s3", "us-east-1", endpoint_url=env["AWS_ENDPOINT_URL_S3"], **keys)
    with connect(str(read(here.home))) as client:
        producer = client.producer()
        for number in range(size_bytes // 5 // 10**6):
            s3.put_object(Bucket="files", Key=f"-{number + 1}", Body=os.urandom(10**6))
            producer.append("orders", [Record(None, b'"%s"' % os.urandom(499).hex().encode()) for _ in range(1000)])


def timed(here: Site, *words: str) -> tuple[float, float, Done]:
    """CPU seconds, elapsed seconds and the result."""
    cpu_s, started = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]), time.monotonic()
    done = here.hw(*words, before=("env",), timeout_s=3600).good()
    return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - cpu_s, time.monotonic() - started, done


def recover(here: Site, *words: str) -> tuple[float, float]:
    """CPU seconds and elapsed seconds until the platform is ready."""
    here.hw("down").good()
    shutil.rmtree(here.home)
    steps = timed(here, "restore", *words), timed(here, "up", "--wait", "--timeout", "1h")
    boot = psutil.Process(here.pid("boot"))
    platform_s = sum(sum(process.cpu_times()[:4]) for process in (boot, *boot.children(recursive=True)))
    return platform_s + sum(step[0] for step in steps), sum(step[1] for step in steps)


def back_up(here: Site, *words: str) -> tuple[float, ...]:
    """CPU seconds, elapsed seconds, the growth of the repository or archive in MB, and the pause in milliseconds."""

    def stored_bytes() -> int:
        return sum(path.stat().st_size for path in (*here.root.glob("repository/**/*"), *here.root.glob("*.gz")))

    before = stored_bytes()
    cpu_s, elapsed_s, done = timed(here, "backup", *words, "--json")
    return cpu_s, elapsed_s, (stored_bytes() - before) / 1e6, done.json["paused_s"] * 1000


def row(label: str, *figures: float) -> None:
    cells = [f"{figure:.1f}" for figure in figures] + ["–"] * (4 - len(figures))
    print(f"| {label} | {' | '.join(cells)} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--megabytes", type=int, default=1000)
    parser.add_argument("--interval", type=float, default=15.0, help="seconds between increments")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--history", type=int, default=0, help="earlier backups; a month with `every: 1m` keeps 196")
    options = parser.parse_args()
    with service_site() as here:
        settings = "every: 36500d, keep_for: 36500d, exclude: ./open"  # the restored shop stays closed
        here.up(f"backup: {{to: {here.root}/repository, {settings}}}" + orders.declare(here))
        (here.folder / "shop.py").write_text(orders.APP.replace("sleep(0.005)", "sleep(0.1)"))
        here.hw("restart", "shop").good()
        for _ in range(options.history):
            here.hw("backup").good()
        fill(here, options.megabytes * 10**6)
        orders.open_shop(here)
        kit, archive = here.root / "kit", here.root / "backup.tar.gz"
        kit.write_text(here.hw("backup", "--kit").good().out)
        print(f"{machine.describe()}, {options.megabytes} MB\n")
        print("| | CPU seconds | elapsed seconds | MB stored | pause, ms |\n|---|---|---|---|---|")
        row("archive", *back_up(here, str(archive)))
        row("first off-site backup", *back_up(here))
        increments = []
        for _ in range(options.rounds):
            time.sleep(options.interval)
            increments.append(back_up(here))
        row("increment (median)", *map(statistics.median, zip(*increments, strict=True)))
        row("drill", *timed(here, "backup", "--drill")[:2])
        orders.open_shop(here, False)
        row("recovery from the kit", *recover(here, str(kit), "--no-start"))
        row("recovery from the archive's dump", *recover(here, str(archive), "--dumps"))
        orders.remove_sockets(here)


if __name__ == "__main__":
    main()
