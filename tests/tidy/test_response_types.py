"""The response types that mypy checks commands against agree with the API."""

import re
from collections.abc import Iterator

from headworks.system.api.endpoints import endpoints
from response_types import STUB, stub_text
from support.tidy import ROOT
from support.tidy_names import sources

FETCH = re.compile(r'\.fetch[(,]\s*(\w+),\s*"([A-Z]+)",\s*f?"(/v1/[^"]*)"')


def mistyped_requests(text: str) -> Iterator[str]:
    """The calls of `Client.fetch` with a literal path that name another type than their endpoint returns."""
    declared = {
        (endpoint.answer.__name__, endpoint.method, re.sub("{.*?}", "*", endpoint.path))
        for endpoint in endpoints()
        if endpoint.answer
    }
    for shape, method, path in FETCH.findall(text):
        pattern = re.sub("{.*?}", ".+", path)
        if not any(known[:2] == (shape, method) and re.fullmatch(pattern, known[2]) for known in declared):
            yield f"{method} {path} does not return {shape}"


def test_the_response_type_stub_is_current() -> None:
    is_current = STUB.read_text() == stub_text()
    assert is_current, "run `python scripts/response_types.py`"


def test_requests_name_the_type_of_their_endpoint() -> None:
    assert not list(mistyped_requests("\n".join(sources(ROOT / "src").values())))


def test_a_wrong_type_is_detected() -> None:
    assert list(mistyped_requests('client.fetch(Units, "GET", f"/v1/units/{name}")'))
