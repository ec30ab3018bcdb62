"""The console's error responses, in the format of the platform API."""

from starlette.responses import Response

from headworks.errors import Error
from headworks.foundation.http_server import error_response

LOG_IN = "log_in"  # the error code that makes the page ask for a login


def fault(error: Error) -> Response:
    """Build the response for an error, with status 401 if a login is required."""
    return error_response(error, 401 if error.code == LOG_IN else None)
