"""Commands that read stdin reject endless input instead of exhausting memory."""

from collections.abc import Iterator

import pytest

from support.cli import SLEEPER, Site, site

ENDLESS = "prlimit", "--as=1500000000", "sh", "-c", 'exec "$@" < /dev/zero', "sh"


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    with site(in_process=True) as here:
        here.up(SLEEPER + "topics: {numbers: {}}\n")
        yield here


@pytest.mark.parametrize(
    ("command", "limit"),
    [("store put /user/a -", "262144"), ("topic produce numbers", "128 MiB"), ("session", "65536 characters")],
)
def test_endless_stdin_fails_with_the_size_limit(here: Site, command: str, limit: str) -> None:
    done = here.hw(*command.split(), before=ENDLESS)
    assert done.code > 0 and limit in done.err and "Traceback" not in done.err, done
