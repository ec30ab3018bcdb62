"""The responses of an ACME authority that Debian's Pebble cannot give, for `scripted`."""

from support.scripted_server import Seen, response


def refusing_authority(request: Seen) -> bytes:
    """Advises renewing every certificate at once, and limits the rate of everything else for a day."""
    server = f"https://{request.headers['Host']}"
    if request.path == "/dir":
        resources = {name: f"{server}/{name}" for name in ("newNonce", "newAccount", "newOrder", "renewalInfo")}
        return response(resources, Content_Type="application/json")
    if request.path == "/newNonce":
        return response(Replay_Nonce="bm9uY2U")
    if request.path.startswith("/renewalInfo/"):
        window = {"start": "2020-01-01T00:00:00Z", "end": "2020-01-02T00:00:00Z"}
        return response({"suggestedWindow": window}, Content_Type="application/json")
    problem = {"type": "urn:ietf:params:acme:error:rateLimited", "detail": "too many orders"}
    return response(problem, 429, Content_Type="application/problem+json", Retry_After="86400")
