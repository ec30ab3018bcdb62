"""Derives a name for an unnamed command from the program or script that does the work.

    cd /srv && ./collect.sh >> log      collect
    flock -n lock python3 -m jobs.x     jobs-x
    php artisan schedule:run            schedule-run
    report --weekly                     report-weekly, if other commands run the same program

Setup commands (`cd`, tests) and wrappers (`nice`, `sudo`, `python`) are skipped.
"""

import re
import shlex
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import PurePath

ARGUMENTS_MAX = 3  # per name
_OPERATOR = re.compile(r"[();&|{}\n]+")
_KEYWORDS = {"if", "then", "else", "elif", "fi", "do", "done", "while", "!"}
_REDIRECTION = re.compile(r"\d?[<>]+&?|&>+")
_FLAG = re.compile(r"--(?!quiet|silent|verbose|yes|force)[a-z][a-z-]+")  # may describe the job
_ASSIGNMENT = re.compile(r"\w+=")
_SCRIPT_END = re.compile(r"\.(?:sh|bash|py|pl|rb|js|mjs|ts|php|jar|exe|r|R)$")
_SETUP_COMMANDS = {
    "cd",
    "test",
    "[",
    "[[",
    "source",
    ".",
    "export",
    "set",
    "umask",
    "sleep",
    "mkdir",
    "exit",
    "true",
    ":",
}
_SETUP_COMMANDS |= {"command", "type", "which"}

# Wrappers, with their options that take a value and the number of positional arguments before the wrapped command.
_WRAPPERS: dict[str, tuple[str, int]] = {
    "env": ("uCS", 0),
    "exec": ("a", 0),
    "nice": ("n", 0),
    "ionice": ("cn", 0),
    "chrt": ("", 1),
    "nohup": ("", 0),
    "setsid": ("", 0),
    "time": ("fo", 0),
    "timeout": ("ks", 1),
    "flock": ("wE", 1),
    "sudo": ("ughpCT", 0),
    "su": ("sg", 1),
    "runuser": ("ugs", 0),
    "chronic": ("", 0),
    "cronic": ("", 0),
    "stdbuf": ("ioe", 0),
    "systemd-cat": ("tp", 0),
    "run-one": ("", 0),
}
# Programs that run a script.
_INTERPRETER = re.compile(r"(?:python|perl|ruby|node|php|bash|dash|zsh|ksh|sh|java|Rscript|run-parts)[\d.]*")
_SUBCOMMAND = {"artisan", "manage", "console", "npm", "yarn", "pnpm", "rake", "make", "git", "composer", "docker"}


def program_names(lines: Sequence[str]) -> list[str]:
    """Name each shell command. Commands that run the same program are distinguished by their arguments."""
    words = [_name_parts(line) or ["job"] for line in lines]
    used = [1] * len(words)
    for _ in range(ARGUMENTS_MAX):
        names = ["-".join(parts[:count]) for parts, count in zip(words, used, strict=True)]
        counts = Counter(names)
        used = [count + (counts[name] > 1) for name, count in zip(names, used, strict=True)]
    return ["-".join(parts[:count]) for parts, count in zip(words, used, strict=True)]


def _name_parts(line: str) -> list[str]:
    """The name parts of a line: its main program and that program's arguments."""
    for command in _commands(line):
        if argv := _unwrap(command):
            program, *rest = argv
            name = _name_part(program)
            arguments = [_name_part(arg) for arg in rest if not arg.startswith("-") and _name_part(arg)]
            arguments += [_name_part(arg) for arg in rest if _FLAG.fullmatch(arg)]
            if name in ("artisan", "manage", "console", "rake") and arguments:
                return arguments
            if name in _SUBCOMMAND and arguments:
                return [f"{name}-{arguments[0]}", *arguments[1:]]
            return [name, *arguments] if name else arguments
    return [name for word in line.split() if (name := _name_part(word))][:1]


def _commands(line: str) -> Iterator[list[str]]:
    """The words of each command in a line, without redirections."""
    reader = shlex.shlex(line, posix=True, punctuation_chars="();<>|&\n")
    reader.whitespace, reader.commenters, reader.whitespace_split = " \t\r", "", True
    command: list[str] = []
    skip = False
    try:
        for word in reader:
            if _OPERATOR.fullmatch(word) or (not command and word in _KEYWORDS):
                yield command
                command, skip = [], False
            elif _REDIRECTION.fullmatch(word):
                skip = True
            elif skip:
                skip = False
            else:
                command.append(word)
    except ValueError:  # unterminated quote
        pass
    yield command


def _unwrap(words: list[str]) -> list[str]:
    """Strip wrappers from a command. Returns an empty list for a setup command."""
    while words and _ASSIGNMENT.match(words[0]):
        words = words[1:]
    if not words or words[0] in _SETUP_COMMANDS:
        return []
    program, rest = PurePath(words[0]).name, words[1:]
    if program in _WRAPPERS:
        with_value, skipped = _WRAPPERS[program]
        rest = _options(rest, with_value)[1][skipped:]
        line = next((rest[at + 1] for at, word in enumerate(rest[:-1]) if word in ("-c", "--command")), "")
        return _name_parts(line) if line else _unwrap(rest) or [program]
    if _INTERPRETER.fullmatch(program):
        options, rest = _options(rest, "")
        if options and options[-1][-1] in "ce":  # inline code
            return _name_parts(rest[0]) if rest and program.endswith("sh") else []
        return rest or [program]
    return words


def _options(words: list[str], with_value: str) -> tuple[list[str], list[str]]:
    """Split the words into leading options, with their values, and the rest."""
    at = 0
    while at < len(words) and words[at].startswith("-"):
        at += 2 if len(words[at]) == 2 and words[at][1] in with_value else 1
    return words[:at], words[at:]


def _name_part(word: str) -> str:
    """Reduce a path or argument to a name part."""
    return _SCRIPT_END.sub("", PurePath(word).name).strip("$\"'./-_{}()[]")
