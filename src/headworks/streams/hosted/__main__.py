"""The hooks of the `kafka` recipe: `python -m headworks.streams.hosted HOOK`.

Homes keep their pinned copy of the recipe, so these arguments and variables must stay compatible.
"""

import os
import sys
from pathlib import Path

from headworks.errors import Error
from headworks.foundation import files
from headworks.streams.hosted import accounts, membership, metadata_log
from headworks.streams.hosted.admin import BrokerAdmin

TIMEOUT_S = 540.0  # less than the timeout of the tasks, which are retried
CHECK_TIMEOUT_S = 3.0


def run_hook(name: str) -> None:
    """Run a hook with the environment of a member."""
    member = int(os.environ["MEMBER_ID"])
    members, former = ([int(row[0]) for row in _rows(variable)] for variable in ("MEMBERS", "FORMER_MEMBERS"))
    data_dir, controller_port = Path(os.environ["KAFKA_DATA"]), int(os.environ["KAFKA_CONTROLLER_PORT"])
    recovering = data_dir / "recovering"  # permits unclean elections until the member leads all partitions
    if name == "epoch":
        sys.stdout.write(str(metadata_log.broker_epoch(data_dir / "log", member)))
        return
    if name == "recover":
        metadata_log.become_only_voter(data_dir / "log", member, membership.listener_at(controller_port))
        if former:
            files.replace(recovering, b"", durable=True)
        return
    timeout_s = CHECK_TIMEOUT_S if name in ("synced", "complete") else TIMEOUT_S
    with BrokerAdmin(int(os.environ["KAFKA_PORT"]), os.environ["KAFKA_PASSWORD"], timeout_s) as admin:
        admin.on_wait = lambda reason: print(reason.message, flush=True)
        if name == "synced":
            membership.check_synced(admin, member)
        elif name == "complete":
            admin.persist(lambda: membership.check_complete(admin, member))
        elif name == "join":
            admin.persist(lambda: membership.join(admin, member, controller_port, members))
        elif name == "leave":
            if recovering.exists() and members == [member]:
                admin.persist(lambda: membership.take_over(admin, member))
            files.remove_durably(recovering)
            admin.persist(lambda: membership.leave(admin, former, members))
        elif name == "accounts":
            admin.persist(lambda: accounts.update_accounts(admin, {row[0]: row[1] for row in _rows("ACCOUNTS")}))
            admin.persist(lambda: accounts.create_internal_topics(admin))
        else:
            raise Error(f"cannot run the unknown hook {name!r}", hint="update Headworks on this node")


def _rows(variable: str) -> list[list[str]]:
    return [line.split() for line in os.environ.get(variable, "").splitlines() if line]


if __name__ == "__main__":
    try:
        run_hook(sys.argv[1])
    except Error as error:
        sys.exit(str(error))
