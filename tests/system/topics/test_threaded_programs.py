"""The threads of a program, such as a web server, share the functions of `headworks.unit.topics`."""

from support.cli import site

PROGRAM = """
from concurrent.futures import ThreadPoolExecutor
from itertools import islice
from headworks.unit import topics

def consume(group):
    return sorted(record.json() for record in islice(topics.read("orders", group=group), 200))

with ThreadPoolExecutor(10) as pool:
    consumers = [pool.submit(consume, group) for group in ("first", "second")]
    list(pool.map(lambda number: topics.write("orders", number), range(200)))
    assert [consumer.result() for consumer in consumers] == [list(range(200))] * 2
"""


def test_threads_write_and_read_each_record_once() -> None:
    with site() as here:
        (here.folder / "shop.py").write_text(PROGRAM)
        here.up("topics: {orders: {}}\ntasks: {shop: {command: [python, shop.py], timeout: 60s}}")
        here.hw("run", "shop").good()
        stored = here.hw("topic", "tail", "orders", "--from", "earliest", "--raw").good().out
        assert sorted(map(int, stored.split())) == list(range(200))
