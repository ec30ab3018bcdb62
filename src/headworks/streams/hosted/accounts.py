"""Makes the SCRAM users whose names start with `app_`, and their ACLs, match a list. Other users are not touched."""

import hashlib
from collections.abc import Iterable, Mapping
from typing import Any

from headworks.streams.client.errors import check
from headworks.streams.hosted.admin import BrokerAdmin
from headworks.streams.protocol.administration import AlterUserScramCredentials
from headworks.streams.protocol.groups import GROUP, TRANSACTION, FindCoordinator
from headworks.streams.protocol.inspection import AclFilter, CreateAcls, DeleteAcls, DescribeUserScramCredentials
from headworks.streams.scram import ITERATIONS, salt_of

PREFIX = "app_"
SCRAM_SHA_256 = 1
ANY, ALL, LITERAL, ALLOW = 1, 2, 3, 3
RESOURCE_TYPES = (2, 3, 5)  # topics, groups and transactional ids
RESOURCE_NOT_FOUND = 91


def update_accounts(admin: BrokerAdmin, passwords: Mapping[str, str]) -> None:
    """`passwords` are by user name, without the prefix. Deleting its ACLs also locks out a connected user."""
    desired = {PREFIX + name: password for name, password in passwords.items()}
    response = admin.ask(DescribeUserScramCredentials, DescribeUserScramCredentials.Request(users=None))
    _check([response])
    revoked = {result.user for result in response.results if result.user.startswith(PREFIX)} - desired.keys()
    wildcards: dict[str, Any] = dict.fromkeys(("resource_type", "pattern_type", "operation", "permission"), ANY)
    filters = [AclFilter(principal=f"User:{user}", resource=None, host=None, **wildcards) for user in revoked]
    _check(admin.ask(DeleteAcls, DeleteAcls.Request(filters=filters)).results)
    request = AlterUserScramCredentials.Request(
        deletions=[AlterUserScramCredentials.Request.Deletion(user=user, mechanism=SCRAM_SHA_256) for user in revoked],
        upsertions=[_credential(user, password) for user, password in desired.items()],
    )
    _check(admin.ask(AlterUserScramCredentials, request).results)
    if rules := [_full_access(user, resource_type) for user in desired for resource_type in RESOURCE_TYPES]:
        _check(admin.ask(CreateAcls, CreateAcls.Request(rules=rules)).results)


def create_internal_topics(admin: BrokerAdmin) -> None:
    """Kafka creates them on first use, which must not depend on all members being available then."""
    for kind in (GROUP, TRANSACTION):
        response = admin.ask(FindCoordinator, FindCoordinator.Request(key="headworks", kind=kind))
        check(response.error, "create the internal topics", response.message)


def _credential(user: str, password: str) -> AlterUserScramCredentials.Request.Upsertion:
    salt = salt_of(b"headworks", user)  # constant, because a new salt would fail the logins in progress
    salted = hashlib.pbkdf2_hmac("sha256", password.encode(), salt, ITERATIONS)
    return AlterUserScramCredentials.Request.Upsertion(
        user=user, mechanism=SCRAM_SHA_256, iterations=ITERATIONS, salt=salt, salted_password=salted
    )


def _full_access(user: str, resource_type: int) -> CreateAcls.Request.Rule:
    return CreateAcls.Request.Rule(
        resource_type=resource_type,
        resource="*",
        pattern_type=LITERAL,
        principal=f"User:{user}",
        host="*",
        operation=ALL,
        permission=ALLOW,
    )


def _check(results: Iterable[Any]) -> None:
    for result in results:
        if result.error != RESOURCE_NOT_FOUND:  # another member was faster
            check(result.error, "update the accounts", result.message)
