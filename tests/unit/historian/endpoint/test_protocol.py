"""The SQL endpoint's statements, session commands and message parser, which is also fuzzed."""

import asyncio
import random
import struct
from contextlib import suppress
from pathlib import Path

import pytest

from headworks.errors import Error, Refused
from headworks.historian.endpoint import connection, values
from headworks.historian.endpoint.connection import Channel, ClientReader, Connection
from headworks.historian.endpoint.pool import Job, Outcome, Pool, Spool
from headworks.historian.endpoint.protocol import HEADER, data_row, message, strings
from headworks.historian.endpoint.session import Session, statements
from support.waiting import TIMEOUT_S

SYNC = message(b"S")


class ThreeRows(Pool):
    """Answers every query without a process."""

    async def run(self, job: Job, spool: Spool, timeout_s: float = 0.0) -> Outcome:
        if not job.only_describes:
            spool.append(b"".join(data_row([digit]) for digit in (b"1", b"2", b"3")))
        return Outcome([("n", 25, -1)])


class Output(bytearray):
    write = bytearray.extend

    async def drain(self) -> None:
        pass


async def responses(data: bytes, scratch: Path, pool_class: type[Pool] = ThreeRows) -> str:
    """The tags of the responses, without those that report settings. `!` stands for a fatal error."""
    reader, output, pool = ClientReader(), Output(), pool_class(scratch, scratch)
    reader.feed_data(data)
    reader.feed_eof()
    channel, end = Channel(reader, output), ""  # type: ignore[arg-type]
    try:
        with suppress(EOFError):
            await Connection(channel, Session("ann", "UTC", {}), pool, lambda: asyncio.sleep(0)).serve()
    except Error:
        end = "!"
    await channel.flush()
    assert pool.spooled_bytes == 0
    tags = ""
    while output:
        tag, length = HEADER.unpack(output[:5])
        assert len(output) > length
        tags += tag.decode()
        del output[: length + 1]
    return tags.replace("S", "")[1:] + end


def query(sql: str) -> bytes:
    return message(b"Q", strings(sql))


def parse(sql: str, *oids: int, name: str = "") -> bytes:
    return message(b"P", strings(name, sql) + struct.pack(f"!H{len(oids)}I", len(oids), *oids))


def bind(*parameters: bytes, portal: str = "") -> bytes:
    return message(b"B", strings(portal, "") + b"\0\1\0\1" + data_row(parameters)[5:] + b"\0\0")


def execute(rows: int = 0) -> bytes:
    return message(b"E", b"\0" + rows.to_bytes(4))


CONVERSATIONS = [
    (query("select 1; set timezone = 'UTC'; show timezone") + query(" ; "), "TDDDCCTDCZIZ"),
    (query("set a = 1; select 1") + query("begin"), "EZCZ"),
    (parse("select $1", 20) + message(b"D", b"S\0") + bind(bytes(8)) + execute(2) + execute(2) + SYNC, "1tT2DDsDCZ"),
    (parse("select $1") + bind() + execute() + SYNC + query("commit"), "1EZCZ"),
    (parse("select 1") + bind() + execute(1) + SYNC + execute() + SYNC, "12DsZEZ"),
    (query("begin") + parse("select 1") + bind() + execute(1) + SYNC + execute() + SYNC, "CZ12DsZDDCZ"),
    (parse("copy (select ';') to stdout (format binary)") + bind() + message(b"D", b"P\0") + execute(), "12nHddddcC"),
    (parse("", name="a") * 2 + SYNC + query("deallocate a") + parse("", name="a") + message(b"C", b"Sa\0"), "1EZCZ13"),
    (parse("select 1") + b"".join(bind(portal=str(number)) for number in range(17)), "1" + "2" * 16 + "E"),
    (parse("select $1, $2", 1700, 1016) + bind(bytes(8), bytes(12)) + SYNC + message(b"F"), "12Z!"),
    (b"Q\x7f\xff\xff\xff", "!"),
    (message(b"Q", b"\xff\0"), "EZ"),
]


@pytest.mark.parametrize(("data", "expected"), CONVERSATIONS, ids=[tags for _, tags in CONVERSATIONS])
def test_conversations(data: bytes, expected: str, tmp_path: Path) -> None:
    assert asyncio.run(responses(data, tmp_path)) == expected


@pytest.mark.parametrize("request_rows", [execute(1), message(b"D", b"P\0")], ids=["suspended", "described"])
def test_an_idle_client_loses_its_result(request_rows: bytes, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connection, "STALLED_S", 0.2)
    output, pool = Output(), ThreeRows(tmp_path, tmp_path)

    async def converse() -> None:
        reader = ClientReader()
        channel = Channel(reader, output)  # type: ignore[arg-type]
        client = Connection(channel, Session("ann", "UTC", {}), pool, lambda: asyncio.sleep(0))
        serving = asyncio.create_task(client.serve())
        reader.feed_data(query("begin") + parse("select 1") + bind() + request_rows + SYNC)
        async with asyncio.timeout(TIMEOUT_S):
            while output.count(message(b"Z", b"T")) < 2 or pool.spooled_bytes:
                await asyncio.sleep(0.01)
                reader.feed_data(SYNC)  # other traffic must not keep the result
        reader.feed_data(execute() + SYNC + query("select 1") + message(b"X"))
        await serving

    asyncio.run(converse())
    before, _, after = output.partition(b"cannot return further rows")
    assert b"SELECT" not in before and b"SELECT 3" in after


def test_a_result_is_kept_while_it_is_sent(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def drain(_: Output) -> None:
        await asyncio.sleep(0.05)

    class LongResult(Pool):
        async def run(self, job: Job, spool: Spool, timeout_s: float = 0.0) -> Outcome:
            spool.append(data_row([bytes(connection.SEND_BYTES)]) * 30)
            return Outcome([("n", 25, -1)])

    monkeypatch.setattr(connection, "STALLED_S", 1.0)
    monkeypatch.setattr(Output, "drain", drain)
    assert asyncio.run(responses(query("select 1"), tmp_path, LongResult)) == f"T{'D' * 30}CZ"


def test_damaged_messages_get_well_formed_responses(tmp_path: Path) -> None:
    rng = random.Random(1)

    async def fuzz() -> None:
        for _ in range(3000):
            data = bytearray(b"".join(data for data, _ in rng.sample(CONVERSATIONS[:9], 2)))
            for _ in range(rng.randint(1, 4)):
                data[rng.randrange(len(data))] = rng.choice(b"\0\1\xff'\"$;( 9" + rng.randbytes(4))
            await responses(bytes(data), tmp_path)

    asyncio.run(fuzz())


def test_random_parameters_and_commands_are_accepted_or_refused() -> None:
    rng = random.Random(2)
    oids = [oid for kind in values.TYPES for oid in (kind.oid, kind.array_oid)]
    words = [
        "set",
        "reset",
        "local",
        "session",
        "time",
        "zone",
        "to",
        "=",
        "default",
        "all",
        "timezone",
        "statement_timeout",
        "copy",
        "(",
        ")",
        "stdout",
        "binary",
    ]
    words += ["'", '"', "''", "$1", "$²", "$٣", "$$", "'../x'", "'Etc'", "'a\0'", "5", "/*", ";", "deallocate", "show"]
    for _ in range(10_000):
        data = bytes(rng.choice(b'\0\0\0\1\4\xff{}",') for _ in range(rng.choice((0, 1, 4, 8, 10, 16, 28))))
        with suppress(Refused):
            values.parameter(data, rng.choice(oids), is_binary=rng.random() < 0.8)
        with suppress(Refused):
            for statement in statements(" ".join(rng.choices(words, k=rng.randint(1, 6)))):
                if statement.is_command:
                    Session("ann", "UTC", {}).run(statement)


def test_only_semicolons_outside_strings_and_comments_separate_statements() -> None:
    first = """select ';''', E'\\';', "$7;", $a$ ;$$ $a$ /* ; */, $2"""
    parts = [*statements(f"-- ;\n{first};; select a$9")]
    assert [(part.sql, part.parameters) for part in parts] == [(first, 2), ("select a$9", 0)]


@pytest.mark.parametrize(
    ("sql", "zone"),
    [
        ("SET SESSION TIME ZONE 'Asia/Tokyo'", "Asia/Tokyo"),
        ("set timezone to 'utc'; reset timezone", "Etc/GMT-2"),
        ("set timezone = 'utc'; discard all", "Etc/GMT-2"),
        ("begin; set local timezone = utc; rollback to a", "UTC"),
        ("begin; set local timezone = utc; commit", "Etc/GMT-2"),
    ],
)
def test_the_zone_of_a_session(sql: str, zone: str) -> None:
    session = Session("ann", "Europe/Berlin", {"TimeZone": "GMT-02:00", "DateStyle": "ISO"})
    for statement in statements(sql):
        session.run(statement)
    assert session.settings["timezone"] == zone


@pytest.mark.parametrize(
    "setting",
    ["timezone = 'Mars'", "client_encoding = latin1", "datestyle = German", "standard_conforming_strings = off"],
)
def test_a_setting_that_would_be_ignored_is_refused(setting: str) -> None:
    with pytest.raises(Refused):
        Session("ann", "UTC", {}).run(next(statements(f"set {setting}")))
