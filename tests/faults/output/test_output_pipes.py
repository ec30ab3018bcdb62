"""Program output reaches the log complete and in order, even when a Headworks process is killed."""

import fcntl
import os
import pwd
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import chain
from pathlib import Path

import pytest

import hwboot
from headworks.host.output.files import prepare
from headworks.host.output.lines import Line
from headworks.host.output.output import Output
from headworks.host.output.reader import read_logs
from hwboot.fifos import PIPE_BYTES_MAX, RECORD
from hwboot.write_packets import PACKET_BYTES_MAX
from support.boot import PYTHON, Node, a_node
from support.disks import fill, mounted
from support.processes import alive, started
from support.waiting import TIMEOUT_S, wait_for

NOBODY = "nobody"

BOTH = """
import os, sys
for number in range(int(sys.argv[1])):
    os.write(2 if number % 7 in (2, 3, 5) else 1, b"%d " % number + b"x" * (number * 31 % 300) + b"\\n")
print("over", flush=True)
"""


@pytest.fixture
def node() -> Iterator[Node]:
    with a_node() as node:
        yield node


def start(node: Node) -> None:
    """Start boot and wait for its collector, which on a real platform is ready before the first start request."""
    node.start()
    collector(node)


def spawn(node: Node, run: str, *argv: str, merge: bool = False, **fields: object) -> int:
    """Start a program as the system process does."""
    stdio = prepare(Path(node.home), run, merge=merge)
    return node.spawn(run, *argv, stdout=str(stdio.stdout), stderr=str(stdio.stderr), **fields)


def lines(node: Node, run: str) -> list[Line]:
    """Return the log of a run after it has ended."""
    node.end(run)
    output = Output(Path(node.home))
    output.start()
    output.ended(run).result(TIMEOUT_S)
    output.close()
    return list(read_logs(Path(node.home), [run.partition("#")[0]]))


def texts(node: Node, run: str) -> list[str]:
    return [line.data.decode() for line in lines(node, run)]


def collector(node: Node) -> int:
    """Return the PID of the collector."""
    lock = Path(node.home, "runtime/boot/output/lock")
    return int(wait_for(lambda: lock.exists() and lock.read_text(), "the collector").split()[0])


def check_numbers(found: list[Line], count: int) -> None:
    """Check that every line appears once, complete, and in order on its stream."""
    for stream in ("stdout", "stderr"):
        numbers = [number for number in range(count) if (number % 7 in (2, 3, 5)) == (stream == "stderr")]
        expected = [b"%d " % number + b"x" * (number * 31 % 300) for number in numbers]
        assert [line.data for line in found if line.stream == stream and line.data != b"over"] == expected
    assert sum(line.data == b"over" for line in found) == 1


def test_both_streams_are_shown_in_the_order_in_which_they_were_written(node: Node) -> None:
    start(node)
    spawn(node, "main/five#1", "/bin/sh", "-c", "echo 1; echo 2 >&2; echo 3; echo 4 >&2; echo 5")
    spawn(node, "main/error#1", sys.executable, "-c", "print('file 7', flush=True); raise ValueError('bad row')")
    received = lines(node, "main/five#1")
    assert [(line.data, line.stream) for line in received] == [
        (b"1", "stdout"), (b"2", "stderr"), (b"3", "stdout"), (b"4", "stderr"), (b"5", "stdout"),
    ]  # fmt: skip
    assert [line.at for line in received] == sorted(line.at for line in received)
    printed = texts(node, "main/error#1")
    assert printed[0] == "file 7" and printed[1].startswith("Traceback") and printed[-1] == "ValueError: bad row"


def check_order(numbers: list[int], count: int) -> None:
    """Check that almost no line is misplaced.

    The collector has to guess if the program is preempted just before it blocks, and a wrong guess swaps adjacent lines
    until the FIFOs are empty. `test_boot_write_order` measures the rate in a simulation.
    """
    assert sorted(numbers) == list(range(count))
    shifts = [abs(number - position) for position, number in enumerate(numbers) if number != position]
    assert len(shifts) <= 2 * PIPE_BYTES_MAX // PACKET_BYTES_MAX, "more lines are misplaced than both FIFOs hold"
    assert max(shifts, default=0) <= 3


@pytest.mark.slow
@pytest.mark.parametrize(
    ("count", "line"),
    [
        (60_000, "b'%d\\n' % n"),
        (5000, "b'%d ' % n + b'x' * (n % 3 * 2500) + b'\\n'"),
        (5000, "(b'%d ' % n).ljust((4095, 5000, 50)[n % 3], b'x') + b'\\n'"),
    ],
    ids=["short", "longer than a page", "some of exactly a page"],
)
def test_a_flood_on_both_streams_keeps_its_order(node: Node, count: int, line: str) -> None:
    """Both FIFOs fill, so the program blocks repeatedly."""
    start(node)
    program = f"import os\nfor n in range({count}): os.write(1 + n % 2, {line})"
    spawn(node, "main/flood#1", sys.executable, "-c", program)
    numbers = [int(text.split()[0]) for text in texts(node, "main/flood#1")]
    check_order(numbers, count)


BUFFERED = """
import os, sys
buffer, size = int(sys.argv[1]), int(sys.argv[2])
kept, written = b"", 0
for n in range(20_000_000 // size):
    line = b"x" * (size // 2 + n * 7919 % size) + b"\\n"
    if kept and len(kept) + len(line) > buffer:
        kept, line = b"", line[os.write(1, kept + line[:buffer - len(kept)]) - len(kept):]
        written += buffer
    if len(line) > buffer:
        written += os.write(1, line)
    else:
        kept += line
    if n % 3 == 0:
        os.write(2, b"%d\\n" % written)
"""


@pytest.mark.slow
@pytest.mark.parametrize(("buffer", "line"), [(4096, 6000), (8192, 80)])
def test_stderr_keeps_its_order_between_buffers(node: Node, buffer: int, line: int) -> None:
    """Each stderr line states how much stdout preceded it. The end of a page-aligned write has to be guessed, and a
    wrong guess shifts the lines of one poll: at most 5 % here.
    """
    start(node)
    spawn(node, "main/long#1", sys.executable, "-c", BUFFERED, f"{buffer}", f"{line}")
    node.end("main/long#1")
    stdio = Path(node.home, "runtime/units/main/long/0/stdio").resolve()
    changes = RECORD.iter_unpack(Path(f"{(stdio / 'stdout').resolve()}.order").read_bytes())
    places = {err: out for _, out, err in changes}  # the last one before this byte of stderr
    stderr_lines, at, out, shifts = (stdio / "stderr").read_bytes().splitlines(keepends=True), 0, 0, []
    for text in stderr_lines:
        out = places.get(at, out)
        shifts.append(abs(int(text) - out))
        at += len(text)
    wrong = len(stderr_lines) - shifts.count(0)
    assert wrong < len(stderr_lines) * 2 / 20, (
        f"{wrong} of {len(stderr_lines)} lines are misplaced: more than two wrong guesses"
    )
    assert max(shifts) <= 16 * PACKET_BYTES_MAX, "a few pages, as the known flaws say"


@pytest.mark.parametrize("merge", [False, True], ids=["own", "merged"])
def test_reopening_stdout_loses_no_output(node: Node, merge: bool) -> None:
    start(node)
    forms = [
        "echo a > /dev/stdout", "echo b > /dev/stderr", "echo c | tee /dev/stderr > /dev/null", "echo d > /dev/fd/1",
        "echo e > /proc/self/fd/2", "echo f | dd of=/dev/stdout status=none",
        f"{sys.executable} -c \"open('/dev/stdout', 'w').write('g\\n')\"",
    ]  # fmt: skip
    script = "; ".join(f"echo {number}; {form}" for number, form in enumerate(forms))
    spawn(node, "main/forms#1", "/bin/sh", "-c", script, merge=merge)
    assert "".join(texts(node, "main/forms#1")) == "0a1b2c3d4e5f6g"


@pytest.mark.slow
def test_the_file_size_limit_does_not_apply_to_output(node: Node) -> None:
    """`limits: {fsize: …}` is about files that a program writes itself."""
    start(node)
    spawn(node, "main/long#1", "/bin/sh", "-c", "seq 20000; echo over >&2", limits={"fsize": [4096, 4096]})
    assert len(texts(node, "main/long#1")) == 20001


def test_a_unit_of_another_user_can_reopen_stdout(node: Node) -> None:
    if os.getuid() or NOBODY not in {user.pw_name for user in pwd.getpwall()}:
        pytest.skip("only root starts programs of others")
    start(node)
    script = "id -un; echo x > /dev/stdout; echo y > /dev/stderr"
    spawn(node, "main/other#1", "/bin/sh", "-c", script, user=NOBODY)
    assert texts(node, "main/other#1") == [NOBODY, "x", "y"]


def test_killing_the_collector_neither_loses_nor_duplicates_a_byte(node: Node) -> None:
    start(node)
    spawn(node, "main/web#1", sys.executable, "-c", BOTH, "40000")
    for _ in range(5):
        pid = collector(node)
        os.kill(pid, signal.SIGKILL)
        wait_for(lambda pid=pid: collector(node) != pid, "the next collector")
    check_numbers(lines(node, "main/web#1"), 40_000)


@pytest.mark.slow
def test_killing_the_collector_keeps_the_order_of_pending_output(node: Node) -> None:
    """Includes output written while no collector runs, and kills of its successors."""
    start(node)
    go = Path(node.home, "go")
    os.mkfifo(go)
    program = f"""
import os
for turn in range(3):
    for n in range(turn * 8, turn * 8 + 8): os.write(2 if n % 7 in (2, 3, 5) else 1, b"%d\\n" % n)
    open({str(go)!r}, "w").write("written")
    open({str(go)!r}).read()
"""
    pid = 0
    for turn in range(3):
        wait_for(lambda pid=pid: collector(node) != pid, "the next collector")
        pid = collector(node)
        os.kill(pid, signal.SIGSTOP)
        if turn:
            go.write_text("go on")
        else:
            spawn(node, "main/turns#1", sys.executable, "-c", program)
        assert go.read_text() == "written"
        os.kill(pid, signal.SIGKILL)
    go.write_text("end")
    assert texts(node, "main/turns#1") == [f"{number}" for number in range(24)]
    assert node.ask("list")["orphans"] == [], "the last of them belongs to boot"


MOSTLY_STDOUT = r"""
$| = 1;
until (-e $ARGV[0]) { $n++; print { $n % 9 == 5 ? STDERR : STDOUT } "$n\n"; select(undef, undef, undef, 0.1) }
"""


@pytest.mark.slow
def test_many_programs_that_seldom_use_standard_error_keep_their_order_through_a_kill(node: Node) -> None:
    """So many that they take turns, while the standby is woken again and again with marks that are not used yet."""
    start(node)
    end, runs = Path(node.home, "end"), [f"main/talk.{number}#1" for number in range(1, 151)]
    for run in runs:
        spawn(node, run, "perl", "-e", MOSTLY_STDOUT, str(end))
    last = prepare(Path(node.home), runs[-1]).stderr
    wait_for(lambda: b"14\n" in last.read_bytes(), "output of the last program")
    os.kill(collector(node), signal.SIGKILL)
    written = last.stat().st_size
    wait_for(lambda: last.stat().st_size > written, "output after the kill")
    end.touch()
    for run in runs:
        received = texts(node, run)
        assert len(received) >= 14
        assert received == [str(number + 1) for number in range(len(received))], run


ON_SIGNAL = r"""
$| = 1;
for $streams ("11111111111", "21") {
    select(undef, undef, undef, 0.02) until -e "$ARGV[0]/$streams";
    print { $_ == 1 ? STDOUT : STDERR } ++$n . "\n" for split //, $streams;
    mkdir "$ARGV[0]/$streams/$$";
}
"""


@pytest.mark.slow
def test_a_standby_discards_marks_consumed_since_its_last_poll(node: Node) -> None:
    start(node)
    runs, pid = [f"main/talk.{number}#1" for number in range(1, 51)], collector(node)
    for run in runs:
        spawn(node, run, "perl", "-e", ON_SIGNAL, node.home)

    def write(streams: str, then: signal.Signals) -> None:
        os.kill(pid, signal.SIGSTOP)
        Path(node.home, streams).mkdir()
        wait_for(lambda: len(os.listdir(Path(node.home, streams))) == len(runs), "all have written")
        os.kill(pid, then)

    write("11111111111", signal.SIGCONT)  # so many marks at once wake the standby, before they are used
    wait_for(lambda: all(prepare(Path(node.home), run).stdout.read_bytes().endswith(b"11\n") for run in runs), "moved")
    write("21", signal.SIGKILL)
    for run in runs:
        assert texts(node, run) == [str(number + 1) for number in range(13)], run


def standby(node: Node) -> int:
    """Return the PID of the standby collector."""
    pid = collector(node)
    return int(wait_for(lambda: Path(f"/proc/{pid}/task/{pid}/children").read_text(), "its standby"))


@pytest.mark.slow
def test_a_killed_standby_is_replaced_and_both_end_with_the_platform(node: Node) -> None:
    start(node)
    first, lost = collector(node), standby(node)
    os.kill(lost, signal.SIGKILL)
    spawn(node, "main/web#1", "/bin/sh", "-c", "while sleep 0.02; do echo 1; done")  # it polls when it has work
    wait_for(lambda: standby(node) != lost, "another standby")
    assert collector(node) == first
    second = standby(node)
    os.kill(first, signal.SIGKILL)
    wait_for(lambda: collector(node) == second, "the standby to be the collector")
    last = standby(node)
    node.ask("shutdown")
    wait_for(lambda: not alive(second) and not alive(last), "the end of both")


def test_output_written_while_boot_is_down_is_kept(node: Node) -> None:
    node.start()
    go = Path(node.home, "go")
    script = f"until [ -e {go} ]; do sleep 0.02; done; exec {sys.executable} -c '{BOTH}' 20000"
    pid = spawn(node, "main/web#1", "/bin/sh", "-c", script)
    first = collector(node)
    node.kill_boot()
    go.touch()
    wait_for(lambda: not alive(pid), "the program to end, with only the collector alive")
    wait_for(lambda: not alive(first), "the collector to end after the last program")
    node.start()
    check_numbers(lines(node, "main/web#1"), 20_000)
    assert collector(node) != first


@pytest.mark.slow
@pytest.mark.parametrize("stopped_first", [False, True])
@pytest.mark.parametrize("streams", ["1121", "2212", "111221211"])
def test_without_boot_the_last_lines_of_a_program_keep_their_order(
    node: Node, streams: str, stopped_first: bool
) -> None:
    """Linux signals the end of a FIFO's last writer like a write."""
    start(node)
    first, go = collector(node), Path(node.home, "go")
    echoes = "; ".join(f"echo {number} >&{stream}" for number, stream in enumerate(streams))
    pid = spawn(node, "main/last#1", "/bin/sh", "-c", f"until [ -e {go} ]; do sleep 0.02; done; {echoes}")
    if stopped_first:  # it learns of boot's death only after the end of the program
        os.kill(first, signal.SIGSTOP)
    node.kill_boot()
    os.kill(first, signal.SIGSTOP)
    go.touch()
    wait_for(lambda: not alive(pid), "the end of the program")
    os.kill(first, signal.SIGCONT)
    wait_for(lambda: not alive(first), "the collector to end after the last program")
    node.start()
    assert texts(node, "main/last#1") == [str(number) for number in range(len(streams))]


@pytest.mark.slow
def test_a_new_boot_keeps_the_order_of_pending_output(node: Node) -> None:
    """The new collector replaces the collector of the killed boot."""
    start(node)
    program = """
import os, time
for n in range(8000):
    os.write(2 if n % 7 in (2, 3, 5) else 1, b"%d\\n" % n)
    time.sleep(0.0002)
"""
    spawn(node, "main/steady#1", sys.executable, "-c", program)
    for line in ("98", "994", "1995"):
        node.says("main/steady#1", line)
        first = collector(node)
        node.kill_boot()
        node.start()
        wait_for(lambda first=first: collector(node) != first, "the collector of the new boot")
    assert texts(node, "main/steady#1") == [f"{number}" for number in range(8000)]


OPEN_FILES = 160  # boot itself needs about 80
RUNS = 120  # with two FIFOs each: more than boot or one collector may have open


def start_limited(node: Node) -> None:
    """Start boot with different soft and hard limits on open files."""
    script = "import sys; from headworks.host import boot_process; boot_process.start_boot(sys.argv[1])"
    limited = ["prlimit", f"--nofile={OPEN_FILES - 1}:{OPEN_FILES}", sys.executable, "-c", script, node.home]
    subprocess.run(limited, check=True, timeout=TIMEOUT_S)
    collector(node)


PIPES_SOFT = Path("/proc/sys/fs/pipe-user-pages-soft")  # the per-user page limit; later pipes get two


@contextmanager
def many_pipes() -> Iterator[None]:
    """This user has so many pipes that Linux makes each new one as small as it can."""
    page = os.sysconf("SC_PAGE_SIZE")
    largest = int(Path("/proc/sys/fs/pipe-max-size").read_text())
    many = [os.pipe() for _ in range(int(PIPES_SOFT.read_text()) * page // largest + 1)]
    try:
        for readable, _ in many:
            fcntl.fcntl(readable, fcntl.F_SETPIPE_SZ, largest)
        yield
    finally:
        for descriptor in chain(*many):
            os.close(descriptor)


def start_with_small_pipes(node: Node) -> None:
    """Start boot without the rights that lift the limit of pipes."""
    script = "import sys; from headworks.host import boot_process; boot_process.start_boot(sys.argv[1])"
    without = ["setpriv", "--bounding-set", "-sys_resource,-sys_admin", sys.executable, "-c", script, node.home]
    subprocess.run(without, check=True, timeout=TIMEOUT_S)
    collector(node)
    with open(os.open(next(Path(node.home, "runtime/boot/output").glob("*.out")), os.O_RDONLY | os.O_NONBLOCK)) as fifo:
        assert fcntl.fcntl(fifo, fcntl.F_GETPIPE_SZ) == 2 * os.sysconf("SC_PAGE_SIZE")


@pytest.mark.slow
@pytest.mark.alone  # the limit is per user, so it affects all tests
@pytest.mark.skipif(os.getuid() != 0, reason="only root may fill the limit of pipes in a moment")
@pytest.mark.parametrize("then", ["still many", "fewer"])
def test_small_pipes_keep_the_order_too(node: Node, then: str) -> None:
    node.install()
    program = "import os\nfor n in range(5000): os.write(1 + n % 2, b'%d\\n' % n)"
    with ExitStack() as limit:
        limit.enter_context(many_pipes())
        start_with_small_pipes(node)
        if then == "fewer":
            limit.close()
        spawn(node, "main/quick#1", sys.executable, "-c", program)
        numbers = [int(text) for text in texts(node, "main/quick#1")]
    check_order(numbers, 5000)


@pytest.mark.slow
def test_runs_beyond_the_open_file_limit_keep_their_output(node: Node) -> None:
    """Includes reopened streams, and kills of a further collector and then of boot."""
    go = Path(node.home, "go")
    os.mkfifo(go)
    node.install()
    start_limited(node)
    script = f"echo 1; echo 2 >&2; echo 3 > /dev/stdout; read x < {go}; echo 4 | tee /dev/stderr; ulimit -Sn"
    runs = [f"main/web{number}#1" for number in range(RUNS)]
    for run in runs:
        spawn(node, run, "/bin/sh", "-c", script)
    for run in runs:
        node.says(run, "3")
    assert node.output(runs[-1]) == "1\n3\n"
    assert len(os.listdir(f"/proc/{node.hello()['pid']}/fd")) < OPEN_FILES * 3 // 4
    first = collector(node)
    further = int(Path(f"/proc/{first}/task/{first}/children").read_text())
    os.kill(further, signal.SIGKILL)
    wait_for(lambda: collector(node) != first, "the next collectors")
    node.kill_boot()
    start_limited(node)
    with go.open("wb", buffering=0) as ready:
        ready.write(b"\n" * RUNS)
        wait_for(lambda: all(node.runs()[run]["ended"] for run in runs), "the end of all")
    for run in (runs[0], runs[RUNS // 2], runs[-1]):
        received = texts(node, run)
        before, after = received[:3], sorted(received[3:])  # their order is unknown while there is no collector
        assert (before, after) == (["1", "2", "3"], [f"{OPEN_FILES - 1}", "4", "4"])


@pytest.mark.slow
def test_a_collector_that_was_killed_often_still_gets_new_output(node: Node) -> None:
    start(node)
    for _ in range(4):
        killed = collector(node)
        os.kill(killed, signal.SIGKILL)
        wait_for(lambda: collector(node) != killed, "the next collector")  # noqa: B023
    spawn(node, "main/web#1", "/bin/sh", "-c", "readlink /proc/self/fd/1")
    (into,) = texts(node, "main/web#1")
    assert into.startswith(f"{node.home}/runtime/boot/output/"), "this is a FIFO, no file"


def test_an_ended_run_leaves_neither_descriptors_nor_files(node: Node) -> None:
    start(node)
    boot, pipes = int(node.hello()["pid"]), Path(node.home, "runtime/boot/output")

    def things() -> tuple[int, int]:
        return len(os.listdir(f"/proc/{boot}/fd")), len(os.listdir(pipes))

    received = []
    for number in range(1, 9):
        spawn(node, f"main/web#{number}", "/bin/true", merge=number % 2 == 0)
        node.end(f"main/web#{number}")
        node.ask("forget", runs=[f"main/web#{number}"])
        received.append(things())
    wait_for(
        lambda: things() <= received[1],
        f"no more than {received[1]} descriptors and files, as after two runs: {received}",
    )


@pytest.mark.slow
def test_a_collector_exits_if_boot_died_before_it_started(tmp_path: Path) -> None:
    for suffix in (".out", ".err"):
        os.mkfifo(tmp_path / f"1{suffix}")
    boot, ours = socket.socketpair()
    boot.close()
    argv = [*PYTHON, str(Path(hwboot.__file__).with_name("collector.py")), str(tmp_path)]
    with started(argv, stdin=ours) as process:
        assert process.wait(TIMEOUT_S) == 0


def test_a_full_disk_blocks_no_program_and_lost_output_is_reported(node: Node) -> None:
    node.install()
    units = Path(node.home, "runtime/units")
    with mounted(units, "size=16m"):  # a FIFO full of short lines takes four times its size in the log
        node.start()
        filler = units / "filler"
        go = Path(node.home, "go")
        script = f"seq 1000; until [ -e {go} ]; do sleep 0.02; done; seq 500000; rm {filler}; sleep 2; echo over"
        spawn(node, "main/web#1", "/bin/sh", "-c", script)
        node.says("main/web#1", "1000")
        fill(filler)
        go.touch()
        received = lines(node, "main/web#1")
        assert [line.data for line in received[:1000]] == [b"%d" % number for number in range(1, 1001)]
        assert received[-1].data == b"over"
        assert sum(line.dropped for line in received) > 100_000
        node.ask("shutdown")
        wait_for(lambda: not Path(node.home, "runtime/boot/pid").exists(), "the end of boot")
