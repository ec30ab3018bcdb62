"""Timeouts for file operations that may hang, as on an unreachable network drive.

Such an operation blocks its thread in the kernel and cannot be interrupted, so the thread is abandoned and the caller
continues without the result.

Used by `config/building/host_checks.py` and `operations/doctor/`.
"""

import threading
from collections.abc import Callable, Iterator, Sequence
from queue import Empty, SimpleQueue

from headworks.errors import Error, Unavailable


def call_with_timeout[T](work: Callable[[], T], timeout_s: float) -> T:
    """Return the result of `work`, or raise Unavailable on timeout. A hung thread does not block process exit."""
    [result] = map_with_timeout(lambda _: (work(),), [None], timeout_s)  # in a tuple: `work` may return an exception
    if isinstance(result, Error):
        raise result
    return result[0]


def map_with_timeout[A, T](work: Callable[[A], T], items: Sequence[A], timeout_s: float) -> Iterator[T | Error]:
    """Yield the result or Error of `work` for each item, with a timeout per item.

    One thread processes all items. If it hangs, a new thread continues with the next item.
    """
    index = 0
    while index < len(items):
        results: SimpleQueue[T | BaseException] = SimpleQueue()
        abandoned = threading.Event()
        threading.Thread(target=_run_worker, args=(work, items[index:], results, abandoned), daemon=True).start()
        while index < len(items) and not abandoned.is_set():
            index += 1
            try:
                result = results.get(timeout=timeout_s)
            except Empty:
                abandoned.set()
                result = _timeout_error(timeout_s)
            if isinstance(result, BaseException) and not isinstance(result, Error):
                abandoned.set()
                raise result
            yield result


def _run_worker[A, T](
    work: Callable[[A], T], items: Sequence[A], results: SimpleQueue[T | BaseException], abandoned: threading.Event
) -> None:
    for item in items:
        if abandoned.is_set():
            return
        try:
            results.put(work(item))
        except BaseException as error:
            results.put(error)


def _timeout_error(timeout_s: float) -> Unavailable:
    return Unavailable(f"cannot read a file or directory: timed out after {timeout_s:g} s")
