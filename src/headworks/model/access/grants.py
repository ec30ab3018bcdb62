"""Access grants, their credentials and their revocations.

A grant gives a role to a person or program. It is used through credentials: an SSH key, a token, a single-use login
link, or the browser session that a token or link opens. Only the digests of secrets are stored. Secrets have 256 random
bits, so a slow hash is unnecessary.

Records are immutable and IDs are never reused. Servers therefore agree by taking the union of their records, in which a
revocation always wins, regardless of order and clocks.
"""

from collections.abc import Iterable

from msgspec import Struct
from msgspec.structs import replace

NO_EXPIRY = 0.0
EXPIRED_KEPT_S = 86_400.0  # so that correcting a fast clock loses neither grants nor revocations
REVOCATIONS_MAX = 10_000
SHORT_ID_CHARS = 12


class AccessGrant(Struct, frozen=True):
    """A role for one person or program."""

    id: str
    name: str
    role: str
    app: str = ""
    since_at: float = 0.0
    until_at: float = NO_EXPIRY
    server: str = ""  # for a grant of `hw console`: the `console_scope` of the only server that accepts it


class Credential(Struct, frozen=True):
    """A means of using a grant. It never outlives the grant."""

    id: str  # the digest of the secret; random for a key
    grant: str
    kind: str  # key, token, link or session
    since_at: float = 0.0
    until_at: float = NO_EXPIRY
    server: str = ""  # if set, the only server that accepts it
    key: str = ""  # the type and Base64 data of an SSH public key
    read_only: bool = False  # limited to the role viewer
    parent: str = ""  # the key or token that opened it, and whose revocation ends it
    browser: str = ""  # of a session


class Revocation(Struct, frozen=True, order=True):
    """The end of a grant or credential. The lowest are dropped first at `REVOCATIONS_MAX`."""

    is_cluster_wide: bool  # other servers would accept its subject, so they must confirm it
    at: float
    until_at: float  # when its subject would have expired


class AccessRecords(Struct, frozen=True):
    """The records that servers exchange, each by ID."""

    grants: dict[str, AccessGrant] = {}
    credentials: dict[str, Credential] = {}
    revocations: dict[str, Revocation] = {}


class AccessState(AccessRecords, frozen=True):
    """The records of one server."""

    server: str = ""  # a random ID, because a server has no name until it joins a cluster
    restore_id: str = ""
    suspended: frozenset[str] = frozenset()  # restored grants, which may have been revoked after the backup
    secret_apps: dict[str, str] = {}  # by secret: the app whose deployer set it
    used_at: dict[str, float] = {}  # by credential: about when this server last accepted it

    @property
    def console_scope(self) -> str:
        """The `server` of the grants of `hw console`. See `migrations/console_credentials.py` for the prefix."""
        return f"console:{self.server}"

    def lookup(self, id: str, now: float) -> tuple[AccessGrant, Credential] | None:
        """Return a credential with its grant, if this server accepts it."""
        credential = self.credentials.get(id)
        if credential is None or credential.server not in ("", self.server) or credential.grant in self.suspended:
            return None
        return (self.grants[credential.grant], credential) if is_current(credential, now) else None

    def adding(self, *records: AccessGrant | Credential) -> AccessState:
        """Add new grants and credentials."""
        grants = {record.id: record for record in records if isinstance(record, AccessGrant)}
        credentials = {record.id: record for record in records if isinstance(record, Credential)}
        return replace(self, grants=self.grants | grants, credentials=self.credentials | credentials)

    def revoking(self, records: Iterable[AccessGrant | Credential], now: float) -> AccessState:
        """Revoke grants and credentials."""
        local = self.server, self.console_scope
        revocations = {record.id: Revocation(record.server not in local, now, record.until_at) for record in records}
        return replace(self, revocations=self.revocations | revocations).pruned(now)

    def offer(self) -> AccessRecords:
        """The records for other servers."""
        grants = {id: grant for id, grant in self.grants.items() if id not in self.suspended}
        credentials = {id: credential for id, credential in self.credentials.items() if credential.grant in grants}
        return AccessRecords(grants, credentials, self.revocations)

    def merging(self, offer: AccessRecords, now: float) -> AccessState:
        """Add another server's records. A suspended grant that it still accepts was not revoked.

        That does not hold for this server's grants of `hw console`, whose revocations no other server must confirm.
        """
        confirmed = {id for id, grant in offer.grants.items() if grant.server not in (self.server, self.console_scope)}
        credentials = {id: offered for id, offered in offer.credentials.items() if offered.server != self.server}
        return replace(
            self,
            grants=offer.grants | self.grants,
            credentials=credentials | self.credentials,
            revocations=offer.revocations | self.revocations,
            suspended=self.suspended - confirmed,
        ).pruned(now)

    def restored(self, restore_id: str) -> AccessState:
        """Suspend all grants and end their sessions and login links, once for each restore."""
        if restore_id == self.restore_id:
            return self
        credentials = {
            id: credential
            for id, credential in self.credentials.items()
            if not credential.server or (credential.kind == "token" and self.grants[credential.grant].server)
        }
        used = {credential.grant for credential in credentials.values()}
        grants = {id: grant for id, grant in self.grants.items() if id in used or not grant.server}
        return replace(self, restore_id=restore_id, suspended=frozenset(grants), grants=grants, credentials=credentials)

    def pruned(self, now: float) -> AccessState:
        """Drop revoked and long-expired records, and grants of `hw console` that have no credential left."""
        cutoff = now - EXPIRED_KEPT_S

        def is_kept(record: AccessGrant | Credential) -> bool:
            return record.id not in self.revocations and is_current(record, cutoff)

        grants = {id: grant for id, grant in self.grants.items() if is_kept(grant)}
        credentials = {
            id: record
            for id, record in self.credentials.items()
            if is_kept(record) and record.grant in grants and record.parent not in self.revocations
        }
        used = {credential.grant for credential in credentials.values()}
        revocations = sorted((record, id) for id, record in self.revocations.items() if is_current(record, cutoff))
        return replace(
            self,
            grants={id: grant for id, grant in grants.items() if id in used or not grant.server},
            credentials=credentials,
            revocations={id: record for record, id in revocations[-REVOCATIONS_MAX:]},
            suspended=self.suspended.intersection(grants),
            used_at={id: at for id, at in self.used_at.items() if id in credentials},
        )


def is_current(record: AccessGrant | Credential | Revocation, now: float) -> bool:
    """Whether a record has not expired."""
    return record.until_at == NO_EXPIRY or now < record.until_at


def role_of(grant: AccessGrant, credential: Credential) -> str:
    """The role that a credential confers."""
    return "viewer" if credential.read_only else grant.role
