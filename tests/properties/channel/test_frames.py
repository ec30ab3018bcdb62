"""The client's WebSocket framing against another implementation, with arbitrary splits of the byte stream."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st
from websockets.frames import Frame, Opcode
from websockets.protocol import Protocol, Side

from headworks.unit.websocket import PING, TEXT, FrameParser, frame

SIZES = st.sampled_from([0, 1, 125, 126, 127, 65_535, 65_536, 70_000]) | st.integers(0, 300)


@given(st.lists(st.tuples(st.sampled_from([Opcode.TEXT, Opcode.PING, Opcode.CLOSE]), SIZES), max_size=6), st.data())
def test_what_a_server_sends_is_read(sent: list[tuple[Opcode, int]], data: st.DataObject) -> None:
    sent = [(kind, size if kind is Opcode.TEXT else size % 126) for kind, size in sent]
    payloads = [bytes([65 + place]) * size for place, (_, size) in enumerate(sent)]
    stream = b""
    for (kind, _), payload in zip(sent, payloads, strict=True):
        half = data.draw(st.integers(0, len(payload))) if kind is Opcode.TEXT else len(payload)
        if half < len(payload):  # a message in two frames, with another one between them
            stream += Frame(kind, payload[:half], fin=False).serialize(mask=False)
            stream += Frame(Opcode.PONG, b"").serialize(mask=False)
            stream += Frame(Opcode.CONT, payload[half:]).serialize(mask=False)
        else:
            stream += Frame(kind, payload).serialize(mask=False)
    cuts = sorted(data.draw(st.lists(st.integers(0, len(stream)), max_size=5)))
    frames, found = FrameParser(), []
    for start, end in zip([0, *cuts], [*cuts, len(stream)], strict=True):
        found += frames.feed(stream[start:end])
    wanted = [(int(kind), payload) for (kind, _), payload in zip(sent, payloads, strict=True)]
    assert [one for one in found if one != (int(Opcode.PONG), b"")] == wanted


@given(st.lists(st.tuples(st.sampled_from([TEXT, PING]), SIZES), max_size=6))
def test_what_we_send_is_read_by_a_server(sent: list[tuple[int, int]]) -> None:
    sent = [(kind, size if kind == TEXT else size % 126) for kind, size in sent]
    server = Protocol(Side.SERVER)
    server.receive_data(b"".join(frame(kind, b"x" * size) for kind, size in sent))
    found = [(int(event.opcode), len(event.data)) for event in server.events_received() if isinstance(event, Frame)]
    assert found == sent
