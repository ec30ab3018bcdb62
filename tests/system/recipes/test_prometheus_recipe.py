"""`use: prometheus` with the real server."""

import base64
import json
from typing import Any
from urllib.error import HTTPError
from urllib.parse import urlencode
from urllib.request import Request, urlopen

import pytest

from support.ports import free_port
from support.recipes import environment_of, service_site
from support.shipped_recipes import assert_confined, back_up, declare, restore
from support.waiting import TIMEOUT_S, wait_for


def get(url: str, path: str, **parameters: str) -> Any:
    login, _, server = url.removeprefix("http://").rpartition("@")
    headers = {"Authorization": f"Basic {base64.b64encode(login.encode()).decode()}"} if login else {}
    request = Request(f"http://{server}/api/v1/{path}?{urlencode(parameters)}", headers=headers)
    with urlopen(request, timeout=TIMEOUT_S) as response:
        return json.load(response)["data"]


def samples(url: str, selector: str) -> list[Any]:
    return [sample for series in get(url, "query", query=f"{selector}[1h]")["result"] for sample in series["values"]]


def test_prometheus_scrapes_the_platform_and_restores_its_samples() -> None:
    port, selector = free_port(), 'headworks_platform_start{platform="test"}'
    job = f"- job_name: self\n  static_configs: [{{targets: ['127.0.0.1:{port}']}}]"
    with service_site() as here:
        here.up(declare("prometheus", port=port, scrape_interval="1s", scrape_configs=job))
        assert_confined(here)
        url = environment_of(here, "api")["PROMETHEUS_URL"]
        wait_for(lambda: samples(url, 'up{job="self"}'), "the additional job")
        saved = wait_for(lambda: samples(url, selector), "the platform's metrics")
        assert get(url, "status/flags")["web.enable-admin-api"] == "false"
        with pytest.raises(HTTPError, match="401") as refusal:
            get(f"http://127.0.0.1:{port}", "labels")
        refusal.value.close()
        back_up(here)
        restore(here)
        assert samples(url, selector)[: len(saved)] == saved
        here.hw("stop", "server").good()
        assert "See you next time" in here.hw("logs", "server").out
