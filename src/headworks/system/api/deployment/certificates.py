"""The endpoint behind `hw secret renew` (`system/proxy/renewal.py`)."""

import msgspec

from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint


class RenewedCertificate(msgspec.Struct, frozen=True):
    """Response of POST /v1/certificates/{name}/renew. `serial` is hexadecimal."""

    name: str
    issuer: str
    serial: str
    expires_at: float
    schema: str = "hw.certificate/1"


@endpoint("POST", "/v1/certificates/{name}/renew", role="admin")
async def renew_certificate(context: ApiContext, http: Http) -> RenewedCertificate:
    """Renew the certificate of a name with `tls: auto`, and wait until it is served."""
    name = http.path_params["name"]
    certificate = await context.renewal.renew_now(name)
    return RenewedCertificate(name, certificate.issuer, f"{certificate.serial:x}", certificate.not_after)
