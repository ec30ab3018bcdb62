"""Starts `headworks.stage.recompute` for each stage, because users, directories and environments differ."""

import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

from headworks.errors import Error, from_dict
from headworks.native.inherited_files import number_of, popen_options
from headworks.native.programs import popen
from headworks.operations.procedures import Progress
from headworks.stage.recompute.messages import Job, Report, Response, StepRequest


@contextmanager
def with_spools(jobs: Sequence[Job], directory: Path) -> Iterator[list[Job]]:
    """Connect the jobs with unlinked files, which no crash can leave behind."""
    with ExitStack() as stack:
        connected, by_topic = list[Job](), dict[str, int]()
        for job in jobs:
            fd = number_of(stack.enter_context(tempfile.TemporaryFile(dir=directory)).fileno())
            connected.append(replace(job, output_fd=fd, input_fd=by_topic.get(job.spec.source), scratch=str(directory)))
            by_topic |= dict.fromkeys(job.spec.target_topics, fd)
        yield connected


class StageProcess:
    """`options` are further arguments for `Popen`."""

    def __init__(self, job: Job, options: Mapping[str, Any], progress: Progress) -> None:
        self._job, self._progress = job, progress
        self._process = popen(
            [sys.executable, "-P", "-m", "headworks.stage.recompute"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            **popen_options([fd for fd in (job.input_fd, job.output_fd) if fd is not None]),
            **options,
        )
        self._send(job)

    def run(self, request: StepRequest) -> Report:
        """Run a step, and raise its error if it fails."""
        name, spec = self._job.name, self._job.spec
        if request.step == "compute":
            self._progress(f"{name}: computing")
        elif request.step == "replace" and len(spec.targets) > len(spec.target_topics):
            self._progress(f"{name}: replacing rows")
        self._send(request)
        for line in self._process.stdout or ():
            response = msgspec.json.decode(line, type=Response)
            if response.error is not None:
                raise from_dict(response.error)
            if response.report is not None:
                return response.report
            self._progress(f"{name}: {response.progress}")
        raise Error(f"cannot recompute {name}: its process exited with status {self._process.wait()}")

    def _send(self, message: Job | StepRequest) -> None:
        assert self._process.stdin is not None
        with suppress(OSError):  # `run` reports the exit
            self._process.stdin.write(msgspec.json.encode(message) + b"\n")
            self._process.stdin.flush()

    def close(self) -> None:
        """End the process. An open transaction is rolled back."""
        self._process.communicate()
