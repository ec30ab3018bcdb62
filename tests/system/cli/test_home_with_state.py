"""A home and a backup written by 0.3.0 (d0bffccb) open without loss.

The stage `used` has turned the meter readings 100, 101, 103 and 106 into differences, and the group `billing` has read
two of them. The rule `high` is firing. The backup was taken just before `hw down`.
"""

import json
import shutil

import msgspec
import pytest

from headworks.client import Client
from headworks.model.digests import config_digest
from headworks.model.specs import PlatformSpec
from support.cli import Site, site
from support.older_homes import unpack, use_free_port
from support.waiting import wait_for


@pytest.fixture(scope="module", params=["home", "backup"])
def here(request):
    with site() as here:
        unpack("d0bffccb", here)
        if request.param == "backup":
            shutil.rmtree(here.home)
            here.hw("restore", str(here.root / "backup.tar.gz")).good()
            use_free_port(here.home)
        here.folder = here.root  # start the stored configuration
        here.hw("up", "-d").good()
        yield here


def values(here: Site, topic: str, field: str, *options: str) -> list:
    lines = here.hw("topic", "tail", topic, "--raw", *options).good().out.splitlines()
    return [json.loads(line)[field] for line in lines]


def test_configuration_store_and_output_are_unchanged(here):
    here.until("keeper", "ready")
    spec = msgspec.convert(Client(here.home).config()["spec"], PlatformSpec)
    assert config_digest(spec) == spec.digest
    assert here.hw("store", "get", "/user/colour").good().out.strip() == "blue"
    assert here.hw("logs", "report", "--raw").good().out.startswith("reported\n")


def test_a_stage_a_group_and_a_rule_resume_with_their_state(here):
    here.hw("up", "-d", str(here.root / "site")).good()  # the rule's stored working directory does not exist
    here.until("used", "ready")
    here.hw("topic", "produce", "meter", "-K", "=", 'a={"kwh":6}').good()
    wait_for(lambda: len(values(here, "usage", "used")) > 3, "the next difference")
    assert values(here, "usage", "used") == [1, 2, 3, -100]
    assert values(here, "usage", "used", "--group", "billing", "-n", "1") == [3]
    wait_for(lambda: "resolved" in values(here, "alerts.high", "state"), "the end of the alarm")
