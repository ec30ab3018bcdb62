"""The client's WebSocket framing against another implementation, with arbitrary splits of the byte stream."""

from hypothesis import given
from hypothesis import strategies as st
from websockets.frames import Frame, Opcode
from websockets.protocol import Protocol, Side

from headworks.unit.websocket import PING, TEXT, FrameParser, frame

SIZES = st.sampled_from([0, 1, 125, 126, 127, 65_535, 65_536, 70_000]) | st.integers(0, 300)


@given(st.lists(st.tuples(st.sampled_from([Opcode.TEXT, Opcode.PING, Opcode.CLOSE]), SIZES), max_size=6), st.data())
def test_server_frames_are_decoded(sent: list[tuple[Opcode, int]], data: st.DataObject) -> None:
    sent = [(kind, size if kind is Opcode.TEXT else size % 126) for kind, size in sent]
    payloads = [bytes([65 + index]) * size for index, (_, size) in enumerate(sent)]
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
    frames, received = FrameParser(), []
    for start, end in zip([0, *cuts], [*cuts, len(stream)], strict=True):
        received += frames.feed(stream[start:end])
    expected = [(int(kind), payload) for (kind, _), payload in zip(sent, payloads, strict=True)]
    assert [one for one in received if one != (int(Opcode.PONG), b"")] == expected


@given(st.lists(st.tuples(st.sampled_from([TEXT, PING]), SIZES), max_size=6))
def test_a_server_decodes_our_frames(sent: list[tuple[int, int]]) -> None:
    sent = [(kind, size if kind == TEXT else size % 126) for kind, size in sent]
    server = Protocol(Side.SERVER)
    server.receive_data(b"".join(frame(kind, b"x" * size) for kind, size in sent))
    received = [(int(event.opcode), len(event.data)) for event in server.events_received() if isinstance(event, Frame)]
    assert received == sent
