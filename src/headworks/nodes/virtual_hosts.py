"""Renders HTTP routes (`model/supervision/routes.py`) as nginx virtual hosts.

Two nginx instances accept clients and use this renderer: the edge (`system/proxy/`) on its own ports, and the nginx
of the published ports (`published.py`) behind port 443 of a cluster node.

Pure; needs only the HTTP modules of nginx.
"""

import hashlib
from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby, product

from headworks.model.supervision.routes import Route
from headworks.nodes.nginx import HTTP2_DIRECTIVE_SINCE

BEGIN_S = 10  # for the TLS handshake and the request headers
BURST_S = 2  # the burst size, in seconds of the rate limit
BACKLOG = 4096
HEADER_BYTES_MAX = 64 * 1024  # of a request header line, and of all response headers
BUFFER_BYTES_MAX = 256 << 20  # of a response on disk; the remainder is sent at the client's pace
HELD_HEADER = "X-Headworks-Held"  # marks a request that the router repeats after holding it
REQUEST_LOGS = "requests"  # beside the directories of the edge and the router
UPGRADE = "proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection $upgrade_or_close;"
_CLEARED = (
    "Forwarded", "X-Client-IP", "True-Client-IP",
    *(f"X-Forwarded-{name}" for name in ("Port", "Prefix", "Protocol", "Scheme", "Server", "Ssl")),
)  # fmt: skip


def short_name(text: str) -> str:
    """A name for the socket, log or zone of a unit. A socket path is limited to 107 bytes."""
    return f"u{hashlib.blake2b(text.encode(), digest_size=6).hexdigest()}"


def quote(argument: str) -> str:
    """Quote a directive argument. nginx has no escape for `$`."""
    return '"' + argument.replace("\\", "\\\\").replace('"', '\\"') + '"'


def http_settings(temporary: str) -> str:
    """The settings of every `http` block."""
    kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    return f"""\
    {" ".join(f"{kind}_temp_path {temporary};" for kind in kinds)}
    access_log off;
    server_tokens off;
    server_names_hash_bucket_size 256; server_names_hash_max_size 8192;
    variables_hash_bucket_size 128;
    proxy_headers_hash_bucket_size 128; proxy_headers_hash_max_size 4096;
    client_header_timeout {BEGIN_S}s;
    client_max_body_size 0;
    large_client_header_buffers 4 {HEADER_BYTES_MAX};
    underscores_in_headers on;
    proxy_http_version 1.1;
    proxy_connect_timeout 3s;
    proxy_read_timeout 10m;
    proxy_buffer_size {HEADER_BYTES_MAX}; proxy_buffers 8 32k;
    map $http_upgrade $upgrade_or_close {{ default upgrade; "" close; }}
    map $http_host $original_host {{ default $http_host; "" localhost; }}
"""


def log_format(client: str) -> str:
    """The format that `system/proxy/traffic.py` reads. It omits the query, which may contain secrets."""
    fields = f"$time_iso8601 {client} $request_method $host$bare_uri $status ${{body_bytes_sent}}B ${{request_time}}s"
    return f'    map $request_uri $bare_uri {{ "~^([^?]{{0,1000}})" $1; }}\n    log_format requests "{fields}";\n'


def access_log(unit: str, condition: str) -> str:
    """Log the requests for which a variable is true."""
    return f"access_log ../{REQUEST_LOGS}/{short_name(unit)} requests buffer=32k flush=1s if={condition};"


def render(routes: Iterable[Route], version: tuple[int, int], *, front: str = "") -> str:
    """The virtual hosts. `front` is the address to which the front nginx forwards clients, if it does."""
    ordered = sorted(routes, key=lambda route: (route.address, route.name, bool(route.https_port), route.path))
    text = f"""\
    ssl_protocols TLSv1.2 TLSv1.3;  # here, as nginx chooses one before it looks at the name
    set_real_ip_from 127.0.0.1;
    real_ip_header {"proxy_protocol" if front else "X-Forwarded-For"};
    limit_req_status 429;
    limit_req_log_level info;  # else each refused request writes a line
{"" if front else log_format("$remote_addr")}\
    map $upstream_addr $is_rejected {{ "" 1; default 0; }}
{"".join(_headers(is_fronted=bool(front)))}\
"""
    groups = [list(group) for _, group in groupby(ordered, lambda route: route.address)]
    if front and not groups:
        text += _default_server(_listen([front], "proxy_protocol default_server", True, version), True)
    for group in groups:
        text += "".join(_servers(group, version, is_fronted=bool(front)))
    return text


def _headers(*, is_fronted: bool) -> Iterator[str]:
    """Replace all forwarding headers. Only the edge trusts them, and only from a proxy on 127.0.0.1."""
    host = "$host" if is_fronted else "$original_host"
    values = {"X-Forwarded-Proto": "$scheme", "X-Forwarded-Host": host} | dict.fromkeys(_CLEARED, '""')
    for header, value in () if is_fronted else values.items():
        name = header.lower().replace("-", "_")
        pattern = "https$" if value == "$scheme" else "."
        trusted = rf"~^127\.0\.0\.1/{pattern} $http_{name}"
        yield f"    map $realip_remote_addr/$http_{name} $own_{name} {{ {trusted}; default {value}; }}\n"
        values[header] = f"$own_{name}"
    values |= {"X-Forwarded-For": "$remote_addr", "X-Real-IP": "$remote_addr", HELD_HEADER: '""'}
    yield f"    proxy_set_header Host {host}; {UPGRADE}\n"
    for header, value in values.items():  # CGI and WSGI servers do not distinguish `_` from `-`
        first, *rest = header.split("-")
        _, *variants = ("".join(parts) for parts in product([first], *([f"-{word}", f"_{word}"] for word in rest)))
        cleared = "".join(f' proxy_set_header {variant} "";' for variant in variants)
        yield f"    proxy_set_header {header} {value};{cleared}\n"


def _listen(addresses: Sequence[str], options: str, tls: bool, version: tuple[int, int]) -> str:
    has_directive = version >= HTTP2_DIRECTIVE_SINCE
    protocol = ("ssl" if has_directive else "ssl http2") if tls else ""
    listen = " ".join(f"listen {address} {options} {protocol}".rstrip() + ";" for address in addresses)
    return f"{listen} http2 on;" if tls and has_directive else listen


def _default_server(listen: str, tls: bool) -> str:
    return f"    server {{ {listen} server_name _;{' ssl_reject_handshake on;' if tls else ''} return 404; }}\n"


def _servers(routes: Sequence[Route], version: tuple[int, int], *, is_fronted: bool) -> Iterator[str]:
    """The virtual hosts of one address."""
    first, served = routes[0], [route for route in routes if not route.https_port]
    addresses = [first.address, *([f"[::]:{first.port}"] if any(route.ipv6 for route in routes) else [])]
    options = "proxy_protocol" if is_fronted else ""
    # Socket options may appear once per address. `reuseport` lets a reload move a port to another interface.
    as_default = f"{options or f'reuseport backlog={BACKLOG}'} default_server"
    is_strict = not served or (bool(served[0].name) and any(route.strict for route in served))
    if is_strict:
        yield _default_server(_listen(addresses, as_default, first.tls, version), first.tls)
    for route in filter(lambda route: route.rate_limit, served):
        yield f"    limit_req_zone $binary_remote_addr zone={_zone(route)}:1m rate={route.rate_limit}r/s;\n"
    for name, group in groupby(routes, lambda route: route.name):
        host = list(group)
        is_default = not is_strict and name == served[0].name
        lines = [_listen(addresses, as_default if is_default else options, first.tls, version)]
        lines.append(f"server_name {quote(name)};")
        if certified := next((route for route in host if route.certificate), None):
            chain, key = quote(certified.certificate), quote(certified.key or certified.certificate)
            if certified.live_certificate:  # any variable, here an empty one, makes nginx read it for each handshake
                chain = key = f'{chain[:-1]}$is_args"'
            lines.append(f"ssl_certificate {chain}; ssl_certificate_key {key};")
        elif first.tls:
            lines.append("ssl_reject_handshake on;")
        lines += _locations(host, is_logged=not is_fronted)
        yield "    server {\n" + "".join(f"        {line}\n" for line in lines) + "    }\n"


def _locations(routes: Sequence[Route], *, is_logged: bool) -> Iterator[str]:
    """The paths of one virtual host. The router logs all requests that are not rejected here."""
    if thumbprint := next((route.thumbprint for route in routes if route.thumbprint), ""):
        yield rf'location ~ "^/\.well-known/acme-challenge/([\w-]+)$" {{ return 200 "$1.{thumbprint}"; }}'
    served = [route for route in routes if not route.https_port]
    if is_logged and served:
        yield access_log(served[0].unit, "$is_rejected")
    for route in served:
        body = f"client_max_body_size {route.body_bytes_max}; proxy_pass http://{route.upstream};"
        if route.proxied:  # without request buffering, an early response closes a keep-alive connection unannounced
            body += f" proxy_max_temp_file_size {BUFFER_BYTES_MAX};"
        else:
            body += " proxy_request_buffering off; proxy_max_temp_file_size 0;"
        if route.rate_limit:
            body += f" limit_req zone={_zone(route)} burst={BURST_S * route.rate_limit} nodelay;"
        if is_logged:
            body += f" {access_log(route.unit, '$is_rejected')}"
        for match in (f"= {route.path}", f"{route.path}/") if route.path else ("/",):
            yield f"location {match} {{ {body} }}  # {route.unit}"
    if all(route.path for route in served):
        port = next((f":{route.https_port}" for route in routes if route.https_port), "")
        redirect = f"308 https://$host{port.removesuffix(':443')}$request_uri"
        yield f"location / {{ return {redirect if port else 404}; }}"


def _zone(route: Route) -> str:
    return short_name(f"{route.address}/{route.name}{route.path}")
