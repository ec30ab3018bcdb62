"""The types of API responses: TypedDicts for type checkers, and plain `dict` at run time.

The stub beside this module is generated from the API's Structs by `scripts/response_types.py`. Responses are not
converted, so unknown fields reach `--json`, and commands import nothing from the server. The types describe this
version: use `get` for a field that the previous release or the offline fallbacks lack.
"""


def __getattr__(name: str) -> type:
    if name.startswith("_"):
        raise AttributeError(name)
    return dict
