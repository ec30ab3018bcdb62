"""SCRAM users and their ACLs in Apache Kafka. Used by `system/cluster/edge/edge_kafka.py`."""

from collections.abc import Iterator, Mapping
from concurrent.futures import Future
from itertools import batched
from typing import Any

from confluent_kafka.admin import (
    AclBinding,
    AclBindingFilter,
    AclOperation,
    AclPermissionType,
    ResourcePatternType,
    ResourceType,
    ScramCredentialInfo,
    ScramMechanism,
    UserScramCredentialDeletion,
    UserScramCredentialUpsertion,
)

from headworks.model.cluster.edge_access import GROUP_SEPARATORS, UnitAccess
from headworks.streams.kafka.client import ClusterClient

MECHANISM = ScramMechanism.SCRAM_SHA_256
ITERATIONS = 4096
BATCH_MAX = 1000  # Kafka limits the metadata records of one request


class KafkaAccounts(ClusterClient):
    """Requires the connection of a super user."""

    def set_password(self, user: str, password: str) -> None:
        """Create a user, or replace its password."""
        change = UserScramCredentialUpsertion(user, ScramCredentialInfo(MECHANISM, ITERATIONS), password.encode())
        self._wait(self._admin.alter_user_scram_credentials([change]), f"create the Kafka user {user}")

    def reconcile(self, prefix: str, users: Mapping[str, UnitAccess]) -> None:
        """Give these users exactly their permissions, and delete all others whose names start with `prefix`."""
        unset: Any = None  # matches any value, although the library annotates these arguments as str
        everything = AclBindingFilter(
            ResourceType.ANY, unset, ResourcePatternType.ANY, unset, unset, AclOperation.ANY, AclPermissionType.ALLOW
        )
        listed = self._result(self._admin.describe_acls(everything), "list the Kafka ACLs")
        actual = {acl for acl in listed if acl.principal.startswith(f"User:{prefix}")}
        desired = {acl for user, access in users.items() for acl in _acls(user, access)}
        obsolete, missing = list(map(_filter_for, actual - desired)), list(desired - actual)
        for filters in batched(obsolete, BATCH_MAX):
            self._wait(self._admin.delete_acls(list(filters)), "delete Kafka ACLs")
        for bindings in batched(missing, BATCH_MAX):
            self._wait(self._admin.create_acls(list(bindings)), "create Kafka ACLs")
        request: Any = self._admin.describe_user_scram_credentials()
        for user in self._result(request, "list the Kafka users"):
            if user.startswith(prefix) and user not in users:
                deletion = UserScramCredentialDeletion(user, MECHANISM)
                self._wait(self._admin.alter_user_scram_credentials([deletion]), f"delete the Kafka user {user}")

    def _wait(self, futures: Mapping[Any, Future[Any]], action: str) -> None:
        for future in futures.values():
            self._result(future, action)


def _acls(user: str, access: UnitAccess) -> Iterator[AclBinding]:
    def allow(kind: ResourceType, name: str, operation: AclOperation, *, is_prefix: bool = False) -> AclBinding:
        pattern = ResourcePatternType.PREFIXED if is_prefix else ResourcePatternType.LITERAL
        return AclBinding(kind, name, pattern, f"User:{user}", "*", operation, AclPermissionType.ALLOW)

    for topic in (*access.read, *access.write):
        yield allow(ResourceType.TOPIC, topic, AclOperation.DESCRIBE_CONFIGS)
    for topic in (*access.read, *access.positions):  # committing an offset requires READ
        yield allow(ResourceType.TOPIC, topic, AclOperation.READ)
    for topic in access.write:
        yield allow(ResourceType.TOPIC, topic, AclOperation.WRITE)
        yield allow(ResourceType.TOPIC, topic, AclOperation.CREATE)
    for group in access.groups:
        for suffix in ("", *GROUP_SEPARATORS):
            yield allow(ResourceType.GROUP, group + suffix, AclOperation.READ, is_prefix=bool(suffix))
            yield allow(ResourceType.TRANSACTIONAL_ID, group + suffix, AclOperation.WRITE, is_prefix=bool(suffix))


def _filter_for(acl: AclBinding) -> AclBindingFilter:
    return AclBindingFilter(
        acl.restype, acl.name, acl.resource_pattern_type, acl.principal, acl.host, acl.operation, acl.permission_type
    )
