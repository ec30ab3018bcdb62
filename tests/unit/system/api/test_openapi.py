"""The OpenAPI document matches what the routes accept."""

import inspect
import json
import re

from headworks.system.api.endpoints import endpoints
from headworks.system.api.openapi import document


def test_numbers_in_a_path_are_integers() -> None:
    call = json.loads(document())["paths"]["/v1/records/{topic}/{partition}/{offset}"]["get"]
    types = {
        parameter["name"]: parameter["schema"]["type"] for parameter in call["parameters"] if parameter["in"] == "path"
    }
    assert types == {"topic": "string", "partition": "integer", "offset": "integer"}


def test_handlers_declare_the_body_and_the_repeated_parameters_that_they_read() -> None:
    for endpoint in endpoints():
        source = inspect.getsource(endpoint.handler)
        if endpoint.method != "GET" and re.search(r"(content|body_of)\(http", source):
            assert endpoint.body is not None, endpoint.path
        for name in re.findall(r'getlist\("(\w+)"', source):
            assert endpoint.query[name] == "array", (endpoint.path, name)


def test_a_generated_client_can_send_a_report_and_name_several_units() -> None:
    api = json.loads(document())
    report, units = api["paths"]["/v1/self/reports"]["post"], api["paths"]["/v1/units"]["get"]
    assert list(report["requestBody"]["content"]) == ["application/octet-stream"]
    [[scheme]] = report["security"]
    assert api["components"]["securitySchemes"][scheme]["scheme"] == "bearer" and "security" not in units
    [name] = [parameter for parameter in units["parameters"] if parameter["name"] == "name"]
    assert name["schema"] == {"type": "array", "items": {"type": "string"}}
