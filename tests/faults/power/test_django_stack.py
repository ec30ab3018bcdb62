"""Django with gunicorn, a worker, a scheduled task and PostgreSQL, from the first push to a restore in another home."""

import http.client
import json
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path

import psycopg
import pytest

from support.manual_postgresql import database_service, database_url
from support.ports import free_port
from support.postgresql import program
from support.power_cuts import machine
from support.waiting import TIMEOUT_S, wait_for

APP = Path(__file__).parents[2] / "support/django_bank"
SCHEMA = """
CREATE TABLE account (id int PRIMARY KEY, balance bigint NOT NULL);
CREATE TABLE payment (id serial PRIMARY KEY, payee int REFERENCES account, settled bool DEFAULT false);
CREATE TABLE run (id serial PRIMARY KEY, unit text, release int, schema int);
INSERT INTO account SELECT generate_series(1, 20000), 100;
"""
MIGRATION = """
from django.db import migrations

class Migration(migrations.Migration):
    dependencies = {dependencies!r}
    operations = [migrations.RunSQL({sql!r})]
"""
SLOW = "SELECT pg_sleep(4);"  # long enough for the scheduled task to come due during the migration


class Bank:
    def __init__(self, box):
        self.box, self.clone = box, box.root / "bank"
        self.db_port, self.web_port = free_port(), free_port()
        self.acknowledged = set()
        ports = f"vars: {{db_port: {self.db_port}, web_port: {self.web_port}}}\n"
        box.up(ports + database_service(box, self.db_port))
        box.sync()  # the test wrote the secret
        shutil.copytree(APP, self.clone)
        self.git("init", "-b", "main")

    def git(self, *arguments):
        identity = ("-c", "user.name=test", "-c", "user.email=test@example.com")
        return self.box.run("git", *identity, *arguments, folder=self.clone).good()

    def push(self, release, sql, tag=None):
        """Push a release whose migration has the same number; return git's output."""
        dependencies = [("bank", f"{release - 1:04}")] if release > 1 else []
        migration = self.clone / f"bank/migrations/{release:04}.py"
        migration.write_text(MIGRATION.format(dependencies=dependencies, sql=sql))
        (self.clone / "RELEASE").write_text(str(release))
        tag = tag or f"v{release}"
        self.git("add", ".")
        self.git("commit", "-m", tag)
        self.git("tag", tag)
        return self.git("push", self.box.hw("git-remote", "bank", "-o", "name").good().out.strip(), "main", tag).err

    def request(self, method, path):
        with closing(http.client.HTTPConnection("127.0.0.1", self.web_port, timeout=TIMEOUT_S)) as connection:
            connection.request(method, path, headers={"Host": "bank.test", "X-Forwarded-Proto": "https"})
            response = connection.getresponse()
            assert response.status == 200
            return json.load(response)

    def pay(self):
        self.acknowledged.add(self.request("POST", "/pay")["payment"])

    def query(self, sql):
        with psycopg.connect(database_url(self.db_port)) as connection:
            return [row[0] for row in connection.execute(sql)]

    @contextmanager
    def write_load(self):
        """Make payments and force checkpoints, which would corrupt a copy of the server's files."""
        stop = threading.Event()

        def write():
            with psycopg.connect(database_url(self.db_port), autocommit=True) as connection:
                while not stop.is_set():
                    self.pay()
                    connection.execute("CHECKPOINT")

        with ThreadPoolExecutor() as pool:
            writer = pool.submit(write)
            try:
                yield
            finally:
                stop.set()
            writer.result()

    def check(self, release):
        """This release serves requests, works off payments and runs on schedule, and the database is consistent."""
        assert self.request("GET", "/") == {"release": release}
        assert self.acknowledged <= set(self.query("SELECT id FROM payment"))
        (last_run,) = self.query("SELECT max(id) FROM run")
        self.pay()
        wait_for(lambda: not self.query("SELECT id FROM payment WHERE NOT settled"), "the worker")
        assert self.query("SELECT release FROM run WHERE unit = 'worker' ORDER BY id")[-1] == release
        audits = f"SELECT release FROM run WHERE unit = 'audit' AND id > {last_run}"
        wait_for(lambda: release in self.query(audits), "the scheduled task")
        assert self.query("SELECT unit FROM run WHERE release > schema") == [], "code ran before its migration"
        assert self.query("SELECT ARRAY[count(*), sum(balance)] FROM account") == [[20_000, 2_000_000]]
        self.box.run(program("pg_amcheck"), "--install-missing", "--heapallindexed", database_url(self.db_port)).good()


@pytest.mark.slow
def test_the_stack_survives_deployments_a_power_cut_and_a_restore():
    with machine() as box:
        bank = Bank(box)
        bank.push(1, SCHEMA)
        bank.check(1)

        bank.push(2, SLOW + "ALTER TABLE payment ADD note text;")
        bank.check(2)

        assert "NOT RELEASED" in bank.push(3, SLOW + "ALTER TABLE missing ADD note text;")
        bank.check(2)
        wait_for(lambda: "v3" in box.hw("alert", "ls").out, "the rollback alert")

        box.hw("rollback", "bank").good()
        bank.check(1)

        box.power_cycle(journal=True)
        box.hw("up", "--wait").good()
        bank.check(1)

        bank.push(3, "CREATE INDEX ON payment (payee);", tag="v3.1")
        box.power_cycle(journal=True)
        box.hw("up", "--wait").good()
        bank.check(3)

        backup = str(box.disk / "bank.tar.gz")
        with bank.write_load():
            wait_for(lambda: len(bank.acknowledged) > 20, "the write load")
            before_backup = set(bank.acknowledged)
            assert box.hw("backup", backup, "--json").good().json["complete"]
            assert len(bank.acknowledged) > len(before_backup)
        bank.check(3)

        box.power_cycle(journal=True)
        shutil.rmtree(box.home)
        box.home, bank.acknowledged = box.disk / "copy", before_backup
        box.hw("restore", backup).good()
        box.hw("up", "--wait").good()
        bank.check(3)
        box.hw("status").good()

        box.hw("rollback", "bank").good()
        bank.check(1)
