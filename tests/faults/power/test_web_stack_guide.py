"""Follows docs/deployment/web-stack.md as a user without root, with Headworks installed from its wheel.

The commands are those of the guide's blocks marked `step=NAME`. Only the ports and the package index differ.
"""

import os
import re
import shutil
import subprocess
import sys
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from http.client import HTTPConnection, HTTPException

import pytest

from support.debian_programs import unpacked
from support.docs import ROOT, blocks, steps, unseen
from support.other_users import NOBODY
from support.ports import free_port
from support.power_cuts import machine
from support.waiting import TIMEOUT_S, wait_for
from support.wheels import wheels

EXAMPLE = ROOT / "examples/webstack"
BLOCKS = blocks(ROOT / "docs/deployment/web-stack.md")
STEPS = {block.word("step"): list(steps(block.text)) for block in BLOCKS if block.word("step")}
MIGRATION = """
from django.db import migrations, models

class Migration(migrations.Migration):
    dependencies = [("shop", "0001_initial")]
    operations = [migrations.AddField("Order", "note", models.TextField(null=True))]
"""


class GuideUser:
    def __init__(self, box):
        self.box, self.shop_port, self.front_port = box, free_port(), free_port()
        self.items = ["apples"]
        box.home = box.disk / ".headworks/webstack"
        os.chown(box.disk, NOBODY, NOBODY)
        index, venv = box.root / "wheels", box.root / "venv"
        wheels(index, (EXAMPLE / "shop/requirements.txt").read_text().split())
        subprocess.run([sys.executable, "-m", "venv", "--without-pip", venv], check=True)
        pip = [sys.executable, "-m", "pip", "--python", venv / "bin/python"]
        subprocess.run([*pip, "install", "-q", "--no-index", "-f", index, "headworks"], check=True)
        programs = box.root / "bin"
        programs.mkdir()
        (programs / "hw").symlink_to(venv / "bin/hw")
        (programs / "python3").symlink_to(os.path.realpath(sys.executable))
        shutil.copy(unpacked("nginx") / "usr/sbin/nginx", programs)
        (box.root / "pip.conf").write_text(f"[install]\nno-index = yes\nfind-links = {index}\ncompile = no\n")
        (box.disk / ".npmrc").write_text("offline=true\naudit=false\nupdate-notifier=false\n")
        self.environment = (
            f"HOME={box.disk}",
            f"PATH={programs}:/usr/local/bin:/usr/bin:/bin",
            f"PIP_CONFIG_FILE={box.root}/pip.conf",
            f"HEADWORKS_PACKAGES={index}",  # prevents downloads
        )

    def shell(self, command):
        user = ("setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups", "env", "-i", *self.environment)
        return self.box.run(*user, "sh", "-c", f"exec 2>&1; {command}", folder=self.box.disk, timeout_s=400)

    def follow(self, commands):
        """Run commands of the guide, check their exit status and output, and return the outputs."""
        outputs = []
        for command, expected in commands:
            result = self.shell(self.with_ports(command))
            print(f"$ {command}\n{result.out}")
            assert result.code == int(command.partition("# exit code")[2] or 0), self.shell("hw logs").out
            assert unseen(expected, result.out) is None
            outputs.append(result.out)
        return outputs

    def with_ports(self, text):
        ports = {"8000": self.shop_port, "3000": self.front_port}
        text = re.sub(r"\b[38]000\b", lambda match: str(ports[match[0]]), text)
        return re.sub(r"use: \w+", lambda match: f"{match[0]}, vars: {{port: {free_port()}}}", text)

    def edit(self, name, old, new):
        path = self.box.disk / "webstack" / name
        assert old in path.read_text()
        path.write_text(path.read_text().replace(old, new))

    def check_orders(self):
        """The storefront lists all orders, and the worker confirms them."""
        assert re.findall(r"(\w+):", get(self.front_port, "/orders")) == self.items
        wait_for(lambda: get(self.front_port, "/orders").count("confirmed") == len(self.items), "the worker")

    def order(self, item):
        command, expected = STEPS["start"][-1]
        self.follow([(command.replace("apples", item), expected)])
        self.items.append(item)

    def check_v2(self):
        assert '"note": null' in get(self.shop_port, "/orders")
        assert get(self.front_port, "/") == "Welcome back to the shop\n"
        self.check_orders()


def get(port, path):
    with closing(HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)) as connection:
        connection.request("GET", path)
        response = connection.getresponse()
        assert response.status == 200
        return response.read().decode()


@contextmanager
def load_without_failures(*targets):
    """Run a keep-alive client for each port and path, and require status 200 for every request."""
    stop = threading.Event()

    def client(port, path):
        statuses = Counter()
        with closing(HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)) as connection:
            while not stop.wait(0.05):
                try:
                    connection.request("GET", path)
                    response = connection.getresponse()
                    response.read()
                    statuses[response.status] += 1
                except (OSError, HTTPException) as error:
                    statuses[repr(error)] += 1
                    connection.close()
        return statuses

    with ThreadPoolExecutor(len(targets)) as pool:
        clients = [pool.submit(client, *target) for target in targets]
        try:
            yield
        finally:
            stop.set()
    results = [future.result() for future in clients]
    print(results)
    assert all(statuses.keys() == {200} and statuses[200] > 50 for statuses in results), results


def test_the_guide_shows_the_whole_example_in_30_lines_and_6_commands():
    files = {str(path.relative_to(EXAMPLE.parent)): path.read_text() for path in EXAMPLE.rglob("*.yaml")}
    assert {block.file: block.text for block in BLOCKS if block.file} == files
    assert sum(text.removeprefix("version: 2\n").count("\n") for text in files.values()) <= 30
    assert len(STEPS["start"]) <= 6


@pytest.mark.timeout(1200)
@pytest.mark.slow
def test_the_stack_serves_its_data_through_deployments_a_power_cut_and_a_restore():
    with machine() as box:
        user = GuideUser(box)
        user.follow(STEPS["start"][:1])
        for path in (box.disk / "webstack").rglob("*.yaml"):
            path.write_text(user.with_ports(path.read_text()))
        box.sync()
        user.follow(STEPS["start"][1:])
        user.check_orders()

        with load_without_failures((user.shop_port, "/orders"), (user.front_port, "/"), (user.front_port, "/orders")):
            (box.disk / "webstack/shop/shop/migrations/0002_note.py").write_text(MIGRATION)
            user.edit("shop/shop/models.py", "    item =", "    note = models.TextField(null=True)\n    item =")
            user.edit("front/server.js", "Welcome", "Welcome back")
            user.follow(STEPS["update"])
            user.check_v2()

            user.edit("shop/shop/urls.py", "Order.objects", "Order.typo")
            user.edit("front/server.js", '"Welcome', 'typo + "Welcome')
            assert all("HTTP 500" in output and "recent output" in output for output in user.follow(STEPS["broken"]))
            user.check_v2()
        user.follow(STEPS["commands"])

        # With the worker stopped, the job exists only in Redis at the power cut and in the backup.
        user.shell("hw stop shop/worker").good()
        user.order("pears")
        user.follow(STEPS["backup"])
        user.order("plums")
        box.power_cycle(journal=True)
        user.follow(STEPS["reboot"])
        user.shell("hw start shop/worker").good()
        user.check_v2()

        box.power_cycle()
        shutil.rmtree(box.home)
        user.items.remove("plums")
        user.follow(STEPS["restore"])
        user.shell("hw start shop/worker").good()
        user.check_v2()
        user.order("figs")
        user.check_orders()
        assert "orders: 3" in user.shell("hw run shop/report").good().out
