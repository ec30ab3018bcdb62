"""The cluster store on an etcd or ZooKeeper ensemble that the platform runs as a replicated service.

An ensemble never changes its members. Replacing a member, the engine, the version or the password starts a new ensemble
and moves the store there, so all of them rely on one atomic step, `store/move.py`.

    hosting.py  `hw store host`
    dump.py     the snapshot for backups and for `system/cluster/store/store_recovery.py`
"""
