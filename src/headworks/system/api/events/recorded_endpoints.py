"""Describes the changing endpoints for the history. One that is not listed is recorded by its method and path."""

from typing import NamedTuple


class Description(NamedTuple):
    """`subjects` and `details` name the fields of the body or query that are safe to record.

    Path parameters are always subjects.
    """

    action: str
    subjects: str = ""
    details: str = ""


DESCRIPTIONS = {
    "POST /v1/access": Description("access add", "name", "role app expires_s"),
    "POST /v1/access/resume": Description("access resume"),
    "POST /v1/access/{name}/link": Description("access link"),
    "POST /v1/access/{name}/revoke": Description("access rm"),
    "POST /v1/acknowledgements": Description("alert ack", "alerts", "note release"),
    "POST /v1/alerts/{about:path}": Description("alert ack", "", "note release"),
    "DELETE /v1/apps/{app}": Description("app rm"),
    "POST /v1/apps/{app}/hold": Description("app hold", "", "held"),
    "POST /v1/apps/{app}/releases": Description("deploy", "", "source"),
    "POST /v1/apps/{app}/rollback": Description("rollback", "", "release"),
    "POST /v1/apps/{app}/upgrade": Description("upgrade", "", "release control"),
    "POST /v1/archives": Description("archive", "", "restore"),
    "POST /v1/certificates/{name}/renew": Description("secret renew"),
    "PUT /v1/config": Description("apply"),
    "DELETE /v1/console": Description("console stop"),
    "POST /v1/console/access": Description("access add", "name", "role"),
    "DELETE /v1/console/access/{name}": Description("access rm"),
    "POST /v1/dead-letters/{topic}": Description(
        "topic redrive", "", "limit all_readers skip_undeliverable overwrite discard"
    ),
    "DELETE /v1/devices": Description("values rm", "key topic"),
    "POST /v1/disk/kept": Description("keep", "name", "kind keep"),
    "POST /v1/groups/{group:path}/offsets": Description("group reset", "topic", "offsets"),
    "PUT /v1/nodes/address": Description("node address", "", "address listen first"),
    "POST /v1/nodes/invitations": Description("node invite", "", "edge"),
    "POST /v1/nodes/membership": Description("node join", "node", "address labels"),
    "PUT /v1/nodes/store": Description("store move", "", "address replace force"),
    "PUT /v1/nodes/topics": Description("node topics", "", "use"),
    "DELETE /v1/nodes/{name}": Description("node rm", "", "force"),
    "PUT /v1/nodes/{name}/copies": Description("node choose", "", "chosen"),
    "PUT /v1/nodes/{name}/labels": Description("node label", "", "labels"),
    "POST /v1/episodes/{id}/notes": Description("alert note", "", "note"),
    "POST /v1/notes": Description("note add", "", "text"),
    "POST /v1/notes/{id}": Description("note edit", "", "text"),
    "POST /v1/notes/{id}/remove": Description("note rm"),
    "POST /v1/pushes": Description("send", "targets", "kind"),
    "PUT /v1/replicated/{name}": Description("service change", "", "revision"),
    "POST /v1/requests": Description("request", "targets app", "labels node"),
    "POST /v1/retirements": Description("alert retire", "key", "note"),
    "PUT /v1/secrets/{name}": Description("secret set"),
    "DELETE /v1/secrets/{name}": Description("secret rm"),
    "PUT /v1/secrets/{name}/nodes/{node}": Description("secret set"),
    "DELETE /v1/secrets/{name}/nodes/{node}": Description("secret rm"),
    "PUT /v1/shares/{node}": Description("node drain", "", "draining"),
    "POST /v1/shares/{node}/accepted": Description("node accept"),
    "POST /v1/silences": Description("alert silence", "pattern labels", "from_at duration_s note"),
    "POST /v1/silences/{id}": Description("alert unsilence"),
    "DELETE /v1/stages/incidents": Description("incident ack", "stage"),
    "PUT /v1/store/{key:path}": Description("store put"),
    "DELETE /v1/store/{key:path}": Description("store rm"),
    "PUT /v1/values": Description("values set", "*"),  # the keys of the body
    "DELETE /v1/values": Description("values rm", "name"),
    "POST /v1/views": Description("view save", "name"),
    "POST /v1/views/{id}": Description("view save", "name"),
    "POST /v1/views/{id}/remove": Description("view rm"),
    "POST /v1/writes": Description("values write", "device", "field value"),
}
NOT_RECORDED = frozenset({
    # These only read, or start a helper process on demand.
    "POST /v1/console", "POST /v1/nodes/output", "POST /v1/notifications/test", "POST /v1/sessions", "POST /v1/topics",
    "POST /v1/apps/{app}/plan", "POST /v1/config/check",
    # The handler records a successful login, under the name of its grant.
    "POST /v1/console/sessions", "DELETE /v1/console/sessions/{digest}",
    # Steps of a command or deployment that is recorded as a whole.
    "POST /v1/apps/{app}/sources/prepared", "POST /v1/apps/{app}/sources/refused", "POST /v1/exec",
    "POST /v1/nodes/store/recovery", "POST /v1/nodes/topics/migration", "POST /v1/secrets",
    "DELETE /v1/apps/{app}/readings-check", "POST /v1/releases/journals", "POST /v1/signals/spans/save",
})  # fmt: skip
