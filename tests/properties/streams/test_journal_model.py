"""Properties: the codec against every value, damage against every byte, the journal against a plain list."""

import shutil
import tempfile
from pathlib import Path

from hypothesis import given, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from headworks.streams.log.journal import Journal, Keep
from headworks.streams.log.reader import Reader
from headworks.streams.log.record_batch import Record, fault, pack, read_header, seal, unpack

RECORD = st.builds(
    Record,
    key=st.none() | st.binary(max_size=40),
    value=st.none() | st.binary(max_size=300),
    headers=st.lists(st.tuples(st.text(max_size=5), st.none() | st.binary(max_size=5)), max_size=3).map(tuple),
    timestamp_ms=st.integers(0, 2**43),
)
RECORDS = st.lists(RECORD, min_size=1, max_size=8)


@given(RECORDS, st.integers(0, 2**62))
def test_packed_records_round_trip(records: list[Record], offset: int) -> None:
    assert unpack(seal(pack(records), offset)) == [r._replace(offset=offset + n) for n, r in enumerate(records)]


@given(RECORDS, st.data())
def test_the_checksum_detects_every_flipped_bit_that_it_covers(records: list[Record], data: st.DataObject) -> None:
    batch = bytearray(seal(pack(records), 0))
    position = data.draw(st.integers(16, len(batch) - 1))  # from the magic byte on
    batch[position] ^= 1 << data.draw(st.integers(0, 7))
    header = read_header(bytes(batch))
    assert header is not None and fault(header, bytes(batch))


class JournalAgainstList(RuleBasedStateMachine):
    """Whatever happens to a journal, it reads like the list of what was appended, from its first offset on."""

    def __init__(self) -> None:
        super().__init__()
        self.folder = Path(tempfile.mkdtemp(prefix="hw-"))
        self.keep = Keep(segment_bytes_max=3000, bytes_max=9000)
        self.journal = Journal.open(self.folder, self.keep)
        self.written: list[Record] = []

    def teardown(self) -> None:
        self.journal.close()
        shutil.rmtree(self.folder)

    @rule(
        records=RECORDS.filter(lambda records: sum(len(r.value or b"") for r in records) < 1500), durable=st.booleans()
    )
    def append(self, records: list[Record], durable: bool) -> None:
        first = self.journal.append(records, durable=durable)
        assert first == len(self.written)
        self.written += [record._replace(offset=first + n) for n, record in enumerate(records)]

    @rule()
    def reopen(self) -> None:
        self.journal.close()
        self.journal = Journal.open(self.folder, self.keep)
        assert self.journal.truncation is None

    @rule()
    def retain(self) -> None:
        self.journal.retain()
        assert self.journal.statistics()["size_bytes"] <= 9000

    @rule(timestamp_ms=st.integers(0, 2**43))
    def find(self, timestamp_ms: int) -> None:
        first = self.journal.first_offset
        newer = (record.offset for record in self.written[first:] if record.timestamp_ms >= timestamp_ms)
        assert self.journal.find(timestamp_ms) == next(newer, len(self.written))

    @invariant()
    def reads_like_the_list(self) -> None:
        reader, records = Reader(self.folder), list[Record]()
        offset = first = reader.first_offset()
        while some := reader.read(offset, 500):
            records += some
            offset = some[-1].offset + 1
        reader.close()
        assert records == self.written[first:]


JournalAgainstList.TestCase.settings = settings(max_examples=25, stateful_step_count=25, deadline=None)
test_a_journal_reads_like_a_list = JournalAgainstList.TestCase
