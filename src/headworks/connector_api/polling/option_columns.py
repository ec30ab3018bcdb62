"""Checks the columns of `hosts` against a driver's options, so that no default silently selects another device."""

from collections.abc import Collection, Iterator, Mapping, Sequence

from headworks.connector_api.declaration import FieldProblem
from headworks.connector_api.lists.device_lists import Row, further
from headworks.connector_api.polling.addresses import SERVER_COLUMNS
from headworks.connector_api.polling.driver import DriverOption


def column_problems(
    options: Mapping[str, DriverOption], given: Collection[str], rows: Sequence[Row]
) -> Iterator[FieldProblem]:
    """`given` are the options in the stage's address."""
    others = further(rows[0], (*SERVER_COLUMNS, *options))
    for name, option in options.items():
        if name in rows[0]:
            yield from _own_column_problems(name, option, rows)
        elif option.per_device and name not in given:
            for column in others:
                if _may_hold(column, name, rows):
                    hint = f"rename it to `{name}`, or add `{name}=…` to the address if it is the same for all devices"
                    yield FieldProblem("", f"the column `{column}` of `hosts` may hold the option `{name}`", hint)


def _own_column_problems(name: str, option: DriverOption, rows: Sequence[Row]) -> Iterator[FieldProblem]:
    if not option.per_device:
        message = f"the option `{name}` cannot differ between devices, but `hosts` has such a column"
        yield FieldProblem("", message, "remove the column, or rename it to store it as a field")
        return
    for row in rows:
        if row[name] in (None, "") or str(row[name]).startswith("#"):  # "as above", or a spreadsheet's error value
            yield FieldProblem("", f"device `{row['name']}` has no valid `{name}`", "fill in every cell of the column")
    if option.parse is not float and any(isinstance(row[name], float) for row in rows):  # 1.10 has become 1.1
        yield FieldProblem("", f"the column `{name}` was read as fractions", f"add `?string={name}` to `hosts`")


def _may_hold(column: str, option: str, rows: Sequence[Row]) -> bool:
    """Any column of integers may, because vendors and later versions of a driver choose other names."""
    has_similar_title = option.replace("_", "") in column.replace("_", "")
    return has_similar_title or any(str(row[column]).isdecimal() for row in rows)
