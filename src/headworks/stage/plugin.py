"""The transform of a stage with `plugin:`: a function of an installed package, called for each record.

    def decode(record, scale="1"):                      # a `Message`, and the `options:` of the stage
        return {"value": {"level": record.value[0] * float(scale)}}

An exception dead-letters its record, unless it indicates an environmental failure, in which case the record is retried.
Records wait while the plugin is not installed. Read next: `plugin_loading.py`.
"""

import inspect
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any

from headworks import plugins
from headworks.errors import Refused, Unavailable
from headworks.records.typed_records import without_stale_types
from headworks.stage.plugin_loading import PluginWatch, exception_text, load_transform
from headworks.stage.transforms.transform import Result, value_bytes
from headworks.streams.log.record_batch import Record
from headworks.unit.topics import message_of
lazy from headworks.stage.transforms.program_results import Inheritance

KEYS = ("key", "value", "time", "headers")
_calling = threading.Lock()  # each target has its own thread, and plugins need not be thread-safe


class PluginTransform:
    """`Transform` for a plugin. Raises NotFound or Refused if it cannot be used with these options."""

    def __init__(self, home: str, name: str, options: Mapping[str, str]) -> None:
        self._options = {key.replace("-", "_"): text for key, text in options.items()}
        self._plugin = plugins.find(home, name, plugins.TRANSFORM)
        self._watch = PluginWatch(home, self._plugin)
        self._function = load_transform(self._plugin)
        self._inheritance = Inheritance()
        try:
            with suppress(ValueError):  # a compiled function may have no signature
                inspect.signature(self._function).bind(None, **self._options)
        except TypeError as error:
            hint = f"check the options; the plugin is called as {self._plugin.function}(record, **options)"
            raise Refused(f"cannot use the plugin `{name}` with these options: {error}", hint=hint) from None

    @property
    def warning(self) -> str:
        return "" if self._plugin.folder.is_dir() else f"the plugin `{self._plugin.name}` was removed"

    def apply(self, topic: str, partition: int, records: Sequence[Record]) -> Result:
        self._watch.check()
        results, failed, name = list[Record](), dict[int, str](), self._plugin.name
        filtered = list[int]()
        has_marks = self._inheritance.has_marks(records)
        for number, record in enumerate(records):
            try:
                with _calling:
                    returned = self._function(message_of(topic, partition, record), **self._options)
                    outputs = [without_stale_types(result, record) for result in _records_of(returned, record)]
                if has_marks or number == len(records) - 1:  # the last result is the example for later batches
                    outputs = [self._inheritance.of_record(record, item) for item in outputs]
                results += outputs
                if not outputs:
                    filtered.append(number)
            except (Exception, SystemExit) as error:
                if _is_environmental(error):
                    raise Unavailable(
                        f"the plugin `{name}` is temporarily unavailable: {exception_text(error)}"
                    ) from error
                failed[number] = f"the plugin `{name}` failed: {exception_text(error)}"
        return Result(results, failed, {"filtered": filtered} if filtered else {})


def _is_environmental(error: BaseException) -> bool:
    """Whether the record is not at fault. Decoders such as gzip also raise `OSError`, but without an errno."""
    has_errno = isinstance(error, OSError) and error.errno is not None
    return has_errno or isinstance(error, ConnectionError | TimeoutError | ImportError | MemoryError)


def _records_of(returned: Any, original: Record) -> Iterator[Record]:
    """Convert a plugin's return value to records. Omitted fields are taken from the input record."""
    for item in () if returned is None else [returned] if isinstance(returned, Mapping | str | bytes) else returned:
        if not isinstance(item, Mapping) or not item.keys() <= set(KEYS):
            raise ValueError(f'expected a record like {{"key": …, "value": …}}, got {item!r:.80}')
        headers = tuple((str(name), value_bytes(value)) for name, value in item.get("headers", {}).items())
        yield Record(
            value_bytes(item["key"]) if "key" in item else original.key,
            value_bytes(item["value"]) if "value" in item else original.value,
            headers if "headers" in item else original.headers,
            round(float(item["time"]) * 1000) if "time" in item else original.timestamp_ms,
        )
