"""Connectors: the sources and targets of stages, with one package for each protocol or kind of storage.

    */declaration.py      its `SOURCES`, `TARGETS` and `EXTRAS`: all that the rest of the product uses
    */runtime/            the code that runs in a stage; only this may import `headworks.stage` or a driver
    */example.yaml        a runnable configuration

No other package imports a connector: `connector_api/registry.py` finds the declarations by name. A declaration refers
to its runtime by name too, so a configuration is validated without any driver. To add a connector, follow
docs/contributors/making-changes.md.
"""
