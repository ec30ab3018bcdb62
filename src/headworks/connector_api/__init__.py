"""The contract between the connectors in `headworks/connectors/` and the rest of the product.

    declaration.py   the types with which a connector declares itself; start here
    registry.py      discovers the declarations, and parses addresses; `topics.py` has the default scheme
    discovery.py     the contents of a device, for `hw init --from`
    stage_ends.py    the connectors of a stage whose addresses are not expanded yet
    lookups.py       the addresses of lookup tables
    claims.py        the positions in a target, and their owner
    lists/           the `hosts` and `tags` of a stage
    polling/         the declarations and the driver interface of polled protocols

The other modules are options and syntax that several connectors share. `stage/interface.py` is the contract at runtime.
"""
