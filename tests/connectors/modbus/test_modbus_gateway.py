"""Both forms of the Modbus source behind a gateway that forwards one request at a time to its serial bus."""

import json
import socketserver
import struct
import threading
import time
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress

import pytest

from headworks.connector_api.lists.device_lists import pack
from headworks.model.stage.specs import StageSpec
from support.routes import source_at
from support.waiting import wait_for

METER, NEIGHBOUR = 2, 6  # the other five units are switched off
LOST = 8  # this request to the meter gets no response


@contextmanager
def gateway(wait_s):
    """A working unit returns the number of its requests. Queued requests outlast their connection."""
    requests = Counter()

    def forward(connection, transaction, unit):
        requests[unit] += 1
        if unit not in (METER, NEIGHBOUR) or (unit, requests[unit]) == (METER, LOST):
            time.sleep(wait_s)
            return
        with suppress(OSError):
            connection.sendall(struct.pack(">3H3BH", transaction, 0, 5, unit, 3, 2, requests[unit]))

    class Connection(socketserver.StreamRequestHandler):
        def handle(self):
            while request := self.rfile.read(12):
                bus.submit(forward, self.connection, int.from_bytes(request[:2]), request[6])

    with ThreadPoolExecutor(1) as bus, socketserver.ThreadingTCPServer(("127.0.0.1", 0), Connection) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()


@pytest.mark.parametrize(
    ("is_list", "every_s", "timeout_s", "gateway_s"), [(True, 5, 3, 3), (False, 5, 3, 1), (True, 3, 1, 2.2)]
)
def test_a_working_meter_misses_only_the_lost_response(is_list, every_s, timeout_s, gateway_s):
    with gateway(gateway_s) as port:
        rows = [{"name": f"m.{unit}", "host": "127.0.0.1", "unit_id": str(unit)} for unit in range(1, 8)]
        address = f"modbus://*:{port}?" if is_list else f"modbus://127.0.0.1:{port}/1,2,3,4,5,6,7?name=m&"
        address += f"every={every_s}s&timeout={timeout_s}s"
        spec = StageSpec(address, ("out",), fields=(("n", "holding 0 uint16"),), devices=pack(rows * is_list))
        values, times_s = defaultdict(list), defaultdict(list)
        with closing(source_at(address, spec=spec)) as source:
            while len(values[METER]) < LOST + 3:
                for record in wait_for(lambda: source.receive(1)):
                    values[unit := int(record.key[2:])].append(json.loads(record.value)["n"])
                    times_s[unit].append(record.timestamp_ms / 1000)
            assert f"unit {METER}" not in source.warning and "unit 7" in source.warning
    assert values[METER][: LOST + 3] == [None if n == LOST else n for n in range(1, LOST + 4)]
    assert values[NEIGHBOUR] == list(range(1, len(values[NEIGHBOUR]) + 1))
    for unit in (METER, NEIGHBOUR):
        assert times_s[unit][-1] - times_s[unit][0] < len(times_s[unit]) * every_s, "no round was skipped"
