"""RTU frames through a converter that sends serial bytes to whichever client is connected."""

import socketserver
import struct
import threading
import time
from contextlib import closing

from pymodbus.framer import FramerRTU

from support.polling import SteppedSource


def test_a_very_late_response_is_not_taken_for_that_of_another_request():
    """The second request is answered only when the next one arrives, on a new connection."""
    queued, requests = [], []

    class Converter(socketserver.StreamRequestHandler):
        def handle(self):
            while request := self.rfile.read(8):
                requests.append(request)
                queued.append(b"\x01\x03\x02" + request[2:4])  # a register holds its address
                while queued and len(requests) != 2:
                    time.sleep(0.05)
                    frame = queued.pop(0)
                    self.wfile.write(frame + struct.pack(">H", FramerRTU.compute_CRC(frame)))

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Converter) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        address = f"modbus://127.0.0.1:{server.server_address[1]}/1?framing=rtu"
        try:
            with closing(SteppedSource(address, a="holding 7 uint16", b="holding 200 uint16")) as source:
                polls = [source.values()[0] for _ in range(3)]
        finally:
            server.shutdown()
    assert [(poll["a"], poll["b"]) for poll in polls] == [(None, None), (7, 200), (7, 200)]
    assert len(requests) == 7, "only one request is repeated"
