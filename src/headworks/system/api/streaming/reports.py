"""The endpoint at which a worker reports for all of its stages. Read next: `model/stage/reports.py`."""

from contextlib import suppress

import msgspec

from headworks.errors import Denied, Error, Refused
from headworks.model.stage.reports import BYTES_MAX, PATH, StageReceipt, StageReport
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.request_body import content
from headworks.system.api.signals.devices import store_update

_decode_reports = msgspec.msgpack.Decoder(list[StageReport]).decode


@endpoint("POST", PATH, body=bytes)
async def report_stages(context: ApiContext, http: Http) -> list[StageReceipt]:
    """Store the counts and the latest records of several stages, each under its own token."""
    try:
        reports = _decode_reports(await content(http, 2 * BYTES_MAX))
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise Refused(f"cannot read the request body: {error}", code="bad_body") from None
    return [_store(context, report) for report in reports]


def _store(context: ApiContext, report: StageReport) -> StageReceipt:
    """A rejected report does not affect the others."""
    try:
        caller = context.unit_data.tokens.run_for_token(report.token)
    except Denied:
        return StageReceipt()
    has_counts = bool(report.targets) and context.unit_data.record_counts(caller, report.targets)
    if report.devices:
        with suppress(Error):
            return StageReceipt(has_counts, store_update(context, caller, report.devices))
    return StageReceipt(has_counts)
