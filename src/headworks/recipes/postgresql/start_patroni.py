"""Starts Patroni with changes that shorten outages. None affects which commits survive.

* `ttl` may be below 20 seconds. That limit leaves time for a watchdog to fence the old primary, and for a slow store.
  Here, a primary cannot acknowledge a commit without its synchronous standby, and failsafe mode covers a slow store.
  `member.py` keeps the rule between the timeouts.
* A primary releases its lock when it has stopped. Patroni would do so a second after the shutdown checkpoint, which is
  sooner only if the server still has WAL to archive.
* A stop does not first wait until the server has closed Patroni's connection. Only a watchdog needs that, and with a
  hung server the wait has no end, so that `primary_stop_timeout` would never apply.

A Patroni whose internals differ ignores these changes, and only fails over later.
"""

import os
from typing import Any

lazy from patroni import __main__ as patroni
lazy from patroni.config import Config
lazy from patroni.postgresql import Postgresql


def main() -> None:
    """Run Patroni."""
    stop = Postgresql.stop

    def stop_without_early_release(*arguments: Any, **options: Any) -> Any:
        options.pop("on_shutdown", None)
        return stop(*arguments, **options)

    Config._validate_and_adjust_timeouts = lambda *_: None
    Postgresql._wait_for_connection_close = lambda *_: None
    if "archive_mode" not in os.environ["SETTINGS"].lower():
        Postgresql.stop = stop_without_early_release
    patroni.main()


if __name__ == "__main__":  # Patroni starts the server through `multiprocessing`, which imports this file again
    main()
