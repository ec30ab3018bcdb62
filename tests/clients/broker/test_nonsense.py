"""Fuzzes every request type. A malformed request may close its own connection, and affects nothing else."""

import random
import struct

import pytest

from headworks.streams.protocol.api import Api
from headworks.streams.protocol.registry import APIS
from support.broker_oracle import UNKNOWN, message
from support.broker_server import Running, Wire
from support.sizes import FIRST_SEED, size

ROUNDS = size("NONSENSE_ROUNDS", 10)
KINDS = [kind for kind in APIS.values() if kind not in UNKNOWN]
ANSWER_S = 0.02  # most responses arrive by then, or never
LENGTH = struct.Struct(">i")


def spoilt(kind: type[Api], seed: int) -> bytes:
    """Return a mutated or truncated request, or occasionally the original."""
    chance = random.Random(seed * 1000 + kind.key)
    version = chance.randint(kind.first, kind.last)
    request = message(f"{kind.name}Request", version, seed)
    request.with_header(correlation_id=seed % (1 << 31), client_id="nonsense")
    data = bytearray(request.encode(version=version, header=True, framed=True))
    if chance.random() < 0.7:
        for _ in range(chance.randint(1, 4)):
            data[chance.randrange(LENGTH.size * 2, len(data))] = chance.choice((0, 127, 128, 255))
    elif chance.random() < 0.5:
        del data[chance.randrange(LENGTH.size * 2, len(data)) :]
        data[: LENGTH.size] = LENGTH.pack(len(data) - LENGTH.size)
    return bytes(data)


@pytest.mark.timeout(0 if ROUNDS > 100 else 600)
def test_a_malformed_request_affects_only_its_connection(broker: Running, wire: Wire) -> None:
    for seed in range(FIRST_SEED, FIRST_SEED + ROUNDS):
        for kind in KINDS:
            with Wire(broker.address) as bad:
                bad.socket.settimeout(ANSWER_S)
                try:
                    bad.socket.sendall(spoilt(kind, seed))
                    bad.socket.recv(1)
                except TimeoutError, ConnectionError:
                    pass
            assert wire.ask("ApiVersions", 0).error_code == 0, (kind.name, seed)
            assert "Traceback" not in broker.errors(), (kind.name, seed)
