"""A URL as a target. The position is the stage's consumer group in the source, committed after each 2xx response."""

from collections.abc import Callable, Iterator, Mapping
from itertools import batched

import msgspec

from headworks.connectors.http.declaration import INFLUX_BATCH, REJECTIONS, is_influx
from headworks.connectors.http.runtime.endpoint import HttpEndpoint
from headworks.connectors.http.runtime.influx import InfluxBodies, blames_points, with_default_precision
from headworks.errors import Refused, Unavailable
from headworks.foundation.http_session import Response
from headworks.records.record_fields import RecordFields
from headworks.stage.group_target import GroupTarget
from headworks.stage.route import Route
from headworks.streams.log.record_batch import Record

JSON = "application/json"
TEXT = "text/plain; charset=utf-8"


class _ExpiringBody:
    """Checks the age of its records when it is written, because connecting or getting a token can take long."""

    def __init__(self, content: bytes, is_current: Callable[[], bool]) -> None:
        self._content = content
        self._is_current = is_current

    def __iter__(self) -> Iterator[bytes]:
        if not self._is_current():
            raise Unavailable("a record expired while the request was being prepared")
        yield self._content


class HttpTarget(GroupTarget):
    """See `GroupTarget`."""

    def __init__(self, route: Route) -> None:
        super().__init__(route)
        self._endpoint = HttpEndpoint(route.target)
        self.records_max = int(route.target.options.get("batch", 1))
        self._influx: InfluxBodies | None = None
        if is_influx(route.target):
            self._influx = InfluxBodies(route.target.options)
            self._endpoint.resource = with_default_precision(self._endpoint.resource)
            self.records_max = int(route.target.options.get("batch", INFLUX_BATCH))
        self._rejected: set[tuple[int, int]] = set()  # partitions and offsets since the last success

    @property
    def warning(self) -> str:
        """Shown in the status of the stage."""
        return self._influx.warning if self._influx else ""

    def send(self, partition: int, records: Mapping[str, Record]) -> None:
        for entries in batched(records.items(), self.records_max):
            if current := {id: record for id, record in entries if self.lifetime_s(id, record)}:
                self._post(partition, current)

    def _post(self, partition: int, records: Mapping[str, Record]) -> None:
        if self._route.stopping.is_set():
            raise Unavailable("the stage is stopping")
        body, headers = self._request(partition, records)
        try:
            if body is not None:
                response = self._send(records, body, headers)
                self._rejected.clear()
                if self._influx:
                    self._influx.note_success(response)
        except Refused as error:
            if not (self._influx and blames_points(error.message)):
                self._count_rejection({(partition, record.offset) for record in records.values()}, error)
            raise
        finally:
            self.throttled_until = self._endpoint.retry_at
        self._accepted.update(records)

    def _send(self, records: Mapping[str, Record], body: bytes, headers: dict[str, str]) -> Response:
        if "max_age" not in self._route.target.options:
            return self._endpoint.send(body, headers)
        expiring = _ExpiringBody(body, lambda: all(self.lifetime_s(id, record) for id, record in records.items()))
        return self._endpoint.send(expiring, headers | {"Content-Length": str(len(body))})

    def _request(self, partition: int, records: Mapping[str, Record]) -> tuple[bytes | None, dict[str, str]]:
        """The body and the headers. The body is None if there is nothing to send. Raises Refused."""
        if self._influx:
            return self._influx.body(self._topic, partition, records) or None, {"Content-Type": TEXT}
        if "batch" in self._route.target.options:
            elements = (
                b'{"id":"%s",%s' % (record_id.encode(), RecordFields(partition, record).line(self._topic)[1:])
                for record_id, record in records.items()
            )
            return b"[%s]" % b",".join(elements), {"Content-Type": JSON}
        ((record_id, record),) = records.items()
        body = b"null" if record.value is None else record.value
        return body, {"Content-Type": _content_type(body), "Idempotency-Key": record_id}

    def _count_rejection(self, origins: set[tuple[int, int]], error: Refused) -> None:
        """A server that rejects everything has a fault of its own, such as an expired client certificate."""
        if len(origins) > 1 or origins <= self._rejected:  # the delivery is still isolating the record
            return
        if len(self._rejected) >= int(self._route.target.options.get("rejections", REJECTIONS)):
            message = f"{len(self._rejected) + 1} records in a row were rejected: {error.message}"
            raise Unavailable(message, hint="if the records are at fault, raise the option `rejections`") from error
        self._rejected |= origins

    def close(self) -> None:
        self._endpoint.close()
        super().close()


def _content_type(body: bytes) -> str:
    try:
        msgspec.json.decode(body.decode(), type=msgspec.Raw)
    except UnicodeDecodeError:
        return "application/octet-stream"
    except msgspec.DecodeError, RecursionError:
        return TEXT
    return JSON
