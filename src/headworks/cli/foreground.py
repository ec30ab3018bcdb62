"""`hw up --foreground`: prints the output of all units until a signal stops the platform."""

import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import contextmanager, suppress
from pathlib import Path

from headworks.cli.commands.down import stop_platform
from headworks.cli.commands.logs import Printer
from headworks.cli.context import CliContext
from headworks.cli.exit_with import print_unread
from headworks.client import Client
from headworks.client.boot import pid_of
from headworks.errors import Error
from headworks.host.output.files import instances
from headworks.host.output.follower import Follower
from headworks.host.output.reader import LogQuery, read_logs
from headworks.native import signals

POLL_S = 0.2
BOOT_RETURN_S = 2.0  # a boot process that is being replaced is absent briefly


@contextmanager
def output_on_failure(cli: CliContext, since: float) -> Iterator[None]:
    """Print the units' output if an error or a signal ends the start, before anything follows the logs."""
    try:
        yield
    except BaseException:
        with suppress(Error, OSError):  # report the original error
            names = instances(cli.home)
            Printer(cli, names).print(read_logs(cli.home, names, LogQuery(since=since, unread=True)))
        raise


def run_in_foreground(cli: CliContext, client: Client, since: float) -> None:
    """Raises Error if the platform ends without a signal. Must be called within `stopped_on_failure`."""
    received = list[bool]()
    signals.on_stop(lambda: received.append(True))  # a second signal must not cut the shutdown short
    with Follower(cli.home, (), LogQuery(since=since)) as follower, ThreadPoolExecutor(1) as executor:
        printer = Printer(cli, client.resolve(), raw=False, times=False)
        printer.print(follower.past())
        while not received and _has_boot_process(cli.home):
            time.sleep(POLL_S)
            printer.print(follower.lines())
        stopping = executor.submit(stop_platform, cli)
        while not wait([stopping], POLL_S).done:
            printer.print(follower.lines())
        printer.print(follower.rest())
    print_unread(cli, printer, since)
    stopping.result()
    if not received:
        raise Error(f"the boot process of {cli.platform} has exited", hint="it was killed, or stopped with `hw down`")


def _has_boot_process(home: Path) -> bool:
    if pid_of(home) is None:
        time.sleep(BOOT_RETURN_S)
    return pid_of(home) is not None
