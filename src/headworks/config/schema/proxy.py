"""The schema of a service's `proxy:`. `config/building/proxy.py` turns it into a spec."""

from typing import Annotated, Any

from pydantic import BeforeValidator, Field, WithJsonSchema

from headworks.config.schema.field_types import Boolean, Constant, Duration, Integer, Size, Text
from headworks.config.schema.section import Section
from headworks.model.supervision.proxy import BODY_BYTES_MAX, LETS_ENCRYPT


def _as_list(value: Any) -> Any:
    return value if isinstance(value, list) else [value]


class AcmeSettings(Section):
    """The certificate authority for `tls: auto`. Using it accepts its terms of service."""

    directory: Constant = Field(
        default=LETS_ENCRYPT, description="URL of the ACME directory. A change renews the certificates."
    )
    email: Constant = Field(default="", description="Contact address, registered when the account is created.")
    ca: Constant = Field(default="", description="PEM file that verifies the server of a private authority.")
    profile: Constant = Field(
        default="", description="A certificate profile that the authority offers, such as `shortlived`."
    )
    eab_key_id: Constant = Field(
        default="", description="The key ID for an authority that requires external account binding."
    )
    eab_hmac_key: Text = Field(
        default="", description="The HMAC key that belongs to `eab_key_id`, as `${secret:NAME}`."
    )


class HttpProxy(Section):
    """Serves an HTTP program that listens on `$PORT` through nginx, so that updates and restarts lose no requests."""

    listen: Constant = Field(
        default="",
        description="Public address: a port on 127.0.0.1, or `IP:PORT` such as `0.0.0.0:8000`. Default: port 443 with "
        "`tls` and port 80 without, on all interfaces.",
    )
    name: Annotated[list[Constant], BeforeValidator(_as_list, json_schema_input_type=str | float | list[str])] = Field(
        default=[], description="Host names, such as `shop.example.com` or `*.example.com`."
    )
    path: Constant = Field(default="", description="Serve only this path prefix, such as `/api`. It is not stripped.")
    strict: Boolean | None = Field(
        default=None, description="Return status 404 for unknown host names. Default: true if `listen` is omitted."
    )
    tls: Annotated[
        Constant,
        BeforeValidator(lambda value: value, json_schema_input_type=bool | str),
        WithJsonSchema({"type": ["string", "boolean"]}),
    ] = Field(
        default="false",
        description="`auto` obtains and renews certificates by ACME. `true` uses the chain and key in the secret "
        "`NAME.pem`.",
    )
    acme: AcmeSettings | None = Field(
        default=None, description="The authority for `tls: auto`. Default: Let's Encrypt."
    )
    redirect: Integer | None = Field(
        default=None,
        ge=0,
        le=65535,
        description="HTTP port that redirects to HTTPS and serves ACME challenges; `0` for none. Default: 80 with "
        "`tls: auto`.",
    )
    max_body: Size = Field(default=BODY_BYTES_MAX, description="Largest request body; larger ones get status 413.")
    rate_limit: Integer = Field(
        default=0, ge=0, le=1_000_000, description="Requests per second from one client address. `0` means unlimited."
    )
    log: Boolean = Field(default=True, description="Log each request, for `hw logs NAME-requests`.")
    drain: Duration | None = Field(
        default=None,
        description="Time that an instance gets to finish its open requests before it is stopped. Default: 30s, or 5s "
        "with `data`, `exclusive` or `overlap: false`.",
    )
    overlap: Boolean | None = Field(
        default=None,
        description="Whether a new run starts before the old one stops. Default: false for a service that keeps files.",
    )
    hold: Duration = Field(default=60.0, description="How long requests wait for the next run if runs do not overlap.")
