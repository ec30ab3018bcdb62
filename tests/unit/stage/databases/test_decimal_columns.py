"""A declared decimal keeps its digits in a table, even if they happen to spell a double."""

from decimal import Decimal
from typing import Any

import pytest

from headworks.connectors.postgresql.runtime.values import DOUBLE, PostgresqlValues
from headworks.connectors.sqlite.runtime.values import SqliteValues
from headworks.model.records.field_types import FLOAT64, FieldType
from headworks.stage.databases.column_values import Binding, Inexact, TableColumn

DECIMAL, DIGITS = FieldType("decimal"), "0.032933265291584413"


def converted(database: Any, column_type: str, declared: FieldType, text: str) -> Any:
    return database.conversion(Binding(TableColumn("n", column_type), declared), Decimal)(Decimal(text))


def test_an_untyped_sqlite_column_stores_a_string_only_when_necessary() -> None:
    assert converted(SqliteValues(), "", DECIMAL, DIGITS) == DIGITS
    assert converted(SqliteValues(), "", DECIMAL, "0.100000000000000000") == 0.1


@pytest.mark.parametrize(("database", "column_type"), [(SqliteValues(), "real"), (PostgresqlValues(), DOUBLE)])
def test_a_double_column_reports_the_rounding(database: Any, column_type: str) -> None:
    assert float(converted(database, column_type, FLOAT64, DIGITS)) == float(DIGITS)
    with pytest.raises(Inexact):
        converted(database, column_type, DECIMAL, DIGITS)
