"""librdkafka's own integration tests, from the sources in its npm package; built once, into build/clients/.

The tests link against the library bundled with confluent-kafka. `test.c` references every test, so those references are
made weak and only the selected tests are compiled. One line is patched to create topics with one replica, since there
is one node.
"""

import fcntl
import subprocess
from collections.abc import Sequence
from importlib.metadata import files
from pathlib import Path

from support.foreign_clients import BUILD_S, CACHE, FETCH_S, Journey

PACKAGE = "@confluentinc/kafka-javascript"
VERSION = "1.11.1"
KAFKA_VERSION = "4.0.0"  # the broker version that the tests assume
RUNNER = ("test.c", "rusage.c", "sockem.c", "sockem_ctrl.c")
FROM_LIBRARY = ("../src/tinycthread.c", "../src/tinycthread_extra.c", "../src/rdlist.c")
COPIES = ("partition_cnt, replication_factor,\n", "partition_cnt, 1,\n")
OPTIONS = ("-L", "-Q", "-E", "-p8")  # no tests without a broker, none with an emulated network; eight at a time
FLAGS = ("-O0", "-w", "-c", "-I..", "-I../src", "-I../src-cpp")


def fetch_librdkafkas_tests(numbers: Sequence[str] = ()) -> Journey | None:
    """The runner for the numbered tests (by default all), or None if it is unavailable."""
    folder = CACHE / f"librdkafka-{VERSION}"
    folder.mkdir(parents=True, exist_ok=True)
    with (folder / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        tests = folder / "package" / "deps" / "librdkafka" / "tests"
        try:
            if not (tests.parent / "config.h").exists():
                _fetch(folder, tests.parent)
            runner = _build(tests, numbers)
        except OSError, subprocess.SubprocessError:
            return None
    return Journey((str(runner), *OPTIONS), tests)


def _fetch(folder: Path, sources: Path) -> None:
    def run(*command: str, cwd: Path = folder) -> None:
        subprocess.run(command, cwd=cwd, check=True, timeout=FETCH_S, stdin=subprocess.DEVNULL)

    run("npm", "pack", "--silent", f"{PACKAGE}@{VERSION}")
    run("tar", "-xzf", f"{PACKAGE.strip('@').replace('/', '-')}-{VERSION}.tgz")
    runner = sources / "tests" / RUNNER[0]
    runner.write_text(runner.read_text().replace(*COPIES, 1))
    run("./configure", "--no-download", "--disable-ssl", "--disable-gssapi", "--disable-curl", cwd=sources)


def _build(tests: Path, numbers: Sequence[str]) -> Path:
    """Compile the missing objects and link them."""

    def run(*command: str) -> None:
        subprocess.run(command, cwd=tests, check=True, timeout=BUILD_S, stdin=subprocess.DEVNULL)

    chosen = sorted(path.name for number in numbers or ["0"] for path in tests.glob(f"{number}*.c"))
    if not numbers:
        chosen += [*sorted(path.name for path in tests.glob("0*.cpp")), "testcpp.cpp"]
        chosen += [f"../src-cpp/{path.name}" for path in sorted((tests.parent / "src-cpp").glob("*.cpp"))]
    sources = [*RUNNER, *FROM_LIBRARY, *chosen]
    objects = [Path(source).with_suffix(".o").name for source in sources]
    missing = [
        source for source, object_file in zip(sources, objects, strict=True) if not (tests / object_file).exists()
    ]
    for compiler, suffix in (("gcc", ".c"), ("g++", ".cpp")):
        if selected := [source for source in missing if source.endswith(suffix)]:
            run(compiler, *FLAGS, *selected)
    run("objcopy", "--weaken", "test.o")
    runner = tests / f"runner-{'some' if numbers else 'all'}"
    run("g++", "-rdynamic", "-o", runner.name, *objects, str(_library()), f"-Wl,-rpath,{_library().parent}", "-ldl")
    return runner


def _library() -> Path:
    """The shared library in the wheel of confluent-kafka."""
    matches = [file for file in files("confluent-kafka") or [] if file.name.startswith("librdkafka")]
    if not matches:
        raise FileNotFoundError("confluent-kafka was built without its own librdkafka")
    return Path(str(matches[0].locate())).resolve()
