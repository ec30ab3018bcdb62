"""The OpenAPI document says what the routes accept."""

from __future__ import annotations

import json

from headworks.system.api.openapi import document


def test_numbers_in_a_path_are_integers() -> None:
    call = json.loads(document())["paths"]["/v1/records/{topic}/{partition}/{offset}"]["get"]
    types = {one["name"]: one["schema"]["type"] for one in call["parameters"] if one["in"] == "path"}
    assert types == {"topic": "string", "partition": "integer", "offset": "integer"}
