"""Builds Windows command lines. Pure.

Most programs parse their line like the C runtime. cmd.exe does not, and it also runs every batch file.
"""

import errno
import ntpath
import re
from collections.abc import Sequence
from subprocess import list2cmdline

SHELL = ("cmd", "/d", "/s", "/c")  # without AutoRun commands; /s removes exactly the outer quotes
BATCH_SUFFIXES = (".bat", ".cmd")


def command_line(argv: Sequence[str], shell: str) -> str:
    """The line for a resolved program. `shell` is the path of cmd.exe. Raises OSError for unsafe batch arguments."""
    program = argv[0].lower()
    if program.endswith(BATCH_SUFFIXES):
        return f'"{shell}" /d /v:off /s /c "{" ".join(map(_quote_for_cmd, argv))}"'
    options = [argument.lower() for argument in argv[1:-1]]
    if ntpath.basename(program) == "cmd.exe" and (options[:1] == ["/c"] or tuple(options[:3]) == SHELL[1:]):
        script, *arguments = argv[options.index("/c") + 2 :]
        return f'"{argv[0]}" /d /s /c "{" ".join([script, *map(_quote_for_cmd, arguments)])}"'
    return list2cmdline(argv)


def _quote_for_cmd(argument: str) -> str:
    """Quotes protect operators, but cmd.exe still interprets `%`, further quotes and line breaks."""
    if re.search(r'["%\r\n]', argument):
        raise OSError(errno.EINVAL, 'the arguments of a batch file or shell command cannot contain ", % or line breaks')
    return argument if re.fullmatch(r"[\w.:/\\-]+", argument) else f'"{argument}"'
