"""An app that writes each order to S3, PostgreSQL, Redis and a topic, in this order, and a checker for restores."""

import json
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

import boto3
import psycopg

from headworks.config.recipes.pins import read_pins
from support.cli import Site
from support.recipes import IDLE
from support.shipped_recipes import service_of
from support.waiting import wait_for

# pg_dump cannot reload this, because the function depends on the search path.
UNLOADABLE = """
create extension unaccent;
create function slug(text) returns text language sql immutable as 'select lower(unaccent($1))';
create table product (name text);
create index on product (slug(name));
insert into product values ('Café');
"""
APP = """
import os, socket, time, urllib.parse
import boto3, psycopg
from headworks.unit import topics

url = urllib.parse.urlsplit(os.environ["REDIS_URL"])
redis = socket.create_connection((url.hostname, url.port)).makefile("rw", newline="")
def send(command):
    redis.write(command + "\\r\\n"); redis.flush()
    assert redis.readline()[0] in "+:"

send(f"AUTH {url.username} {url.password}")
s3, db = boto3.client("s3"), psycopg.connect(os.environ["DATABASE_URL"], autocommit=True)
db.execute("create table if not exists orders (n int primary key, note text)")
n = db.execute("select coalesce(max(n), 0) from orders").fetchone()[0]
while True:
    if not os.path.exists("open"):
        time.sleep(0.1)
        continue
    n += 1
    s3.put_object(Bucket="files", Key=f"{n}", Body=str(n).encode() * 100)
    db.execute("insert into orders values (%s, %s)", (n, os.urandom(100).hex()))
    send(f"RPUSH jobs {n}")
    topics.write("orders", {"n": n})
    time.sleep(0.005)
"""


class Orders(NamedTuple):
    """The order numbers in each store, in the order in which the app writes to them."""

    objects: list[int]
    rows: list[int]
    jobs: list[int]
    records: list[int]


def declare(here: Site) -> str:
    """The services `blobs`, `db`, `queue`, `shop` and `client`. The shop takes orders between `open_shop` calls."""
    (here.folder / "shop.py").write_text(APP)
    bind = "bind: [blobs, db, queue]"
    return f"""
topics: {{orders: {{}}}}
services:
  blobs: {json.dumps(service_of("s3"))}
  db: {json.dumps(service_of("postgresql", shared_buffers="16MB"))}
  queue: {json.dumps(service_of("redis"))}
  shop: {{command: [{sys.executable}, shop.py], ready: spawned, env: {{AWS_EC2_METADATA_DISABLED: "true"}}, {bind}}}
  client: {{{IDLE}, {bind}}}
"""


def open_shop(here: Site, is_open: bool = True) -> None:
    (here.folder / "open").touch() if is_open else (here.folder / "open").unlink()


def environment(here: Site) -> dict[str, str]:
    """The addresses and credentials of `client`."""
    return dict(line.partition("=")[::2] for line in here.hw("exec", "client", "--", "env").good().out.splitlines())


def last_order(url: str) -> int:
    with psycopg.connect(url) as db:
        exists = db.execute("select to_regclass('orders')").fetchone()[0]
        return db.execute("select coalesce(max(n), 0) from orders").fetchone()[0] if exists else 0


def await_orders(here: Site, count: int) -> int:
    """Wait for `count` further orders, and return the number of the last one."""
    url = environment(here)["DATABASE_URL"]
    goal = last_order(url) + count
    wait_for(lambda: last_order(url) >= goal, f"order {goal}")
    return goal


def read(here: Site) -> Orders:
    """Read all stores with their own clients."""
    env = environment(here)
    keys = {"aws_access_key_id": env["AWS_ACCESS_KEY_ID"], "aws_secret_access_key": env["AWS_SECRET_ACCESS_KEY"]}
    s3 = boto3.client("s3", "us-east-1", endpoint_url=env["AWS_ENDPOINT_URL_S3"], **keys)
    pages = s3.get_paginator("list_objects_v2").paginate(Bucket="files")
    objects = sorted(int(entry["Key"]) for page in pages for entry in page.get("Contents", ()))
    for n in (objects[0], *objects[-20:]):
        assert s3.get_object(Bucket="files", Key=str(n))["Body"].read() == str(n).encode() * 100
    with psycopg.connect(env["DATABASE_URL"]) as db:
        rows = [n for (n,) in db.execute("select n from orders order by n")]
    redis = ["redis-cli", "--no-auth-warning", "-u", env["REDIS_URL"], "lrange", "jobs", "0", "-1"]
    jobs = list(map(int, subprocess.check_output(redis).split()))
    lines = here.hw("topic", "tail", "orders", "--from", "earliest", "--raw").good().out.splitlines()
    return Orders(objects, rows, jobs, [json.loads(line)["n"] for line in lines])


def assert_one_instant(here: Site) -> int:
    """All stores end at the same order, except for the one in progress. Returns the last finished order."""
    orders = read(here)
    ends = [len(numbers) for numbers in orders]
    assert all(numbers == list(range(1, len(numbers) + 1)) for numbers in orders), orders
    assert ends == sorted(ends, reverse=True) and ends[0] - ends[-1] <= 1, ends
    return ends[-1]


def remove_sockets(here: Site) -> None:
    """SeaweedFS leaves these in /tmp."""
    for name, port in read_pins(here.home)["blobs"].ports.items():
        for path in Path("/tmp").glob(f"seaweedfs-*-grpc-{port}.sock") if "grpc" in name else ():
            path.unlink()
