"""Prints the tables, and the rows of a query with a time and a key as parameters: `rows.py CLIENT URL SQL TIME KEY`."""

import sys
from datetime import datetime
from urllib.parse import urlsplit


def with_sqlalchemy(url, sql, since, key):
    import pandas as pd
    import sqlalchemy

    engine = sqlalchemy.create_engine(url.replace("postgresql:", "postgresql+psycopg:"))
    inspector = sqlalchemy.inspect(engine)
    tables = [
        f"{schema}.{name}" for schema in inspector.get_schema_names() for name in inspector.get_table_names(schema)
    ]
    table = sqlalchemy.Table("readings", sqlalchemy.MetaData(), schema="history", autoload_with=engine)
    assert table.c.time.type.timezone and len(pd.read_sql_table("readings", engine, schema="history")) == 240
    columns = table.c["time", "key", "level", "starts", "running", "mode"]
    frame = pd.read_sql(
        sqlalchemy.select(*columns).where(table.c.time >= since, table.c.key == key).order_by("time"), engine
    )
    return tables, frame.fillna("").itertuples(index=False)


def with_odbc(url, sql, since, key):
    import pyodbc

    parts = urlsplit(url)
    settings = f"Server={parts.hostname};Port={parts.port};Database=headworks;Uid=viewer;Pwd={parts.password}"
    cursor = pyodbc.connect(f"Driver={{PostgreSQL Unicode}};{settings};BoolsAsChar=0").cursor()
    tables = [f"{row.table_schem}.{row.table_name}" for row in cursor.tables()]
    assert ("level", "float8") in [
        (row.column_name, row.type_name) for row in cursor.columns("readings", schema="history")
    ]
    assert not cursor.primaryKeys("readings", schema="history").fetchall()
    rows = cursor.execute(sql.replace("$1", "?").replace("$2", "?"), since.replace(tzinfo=None), key).fetchall()
    return tables, [(at.replace(tzinfo=since.tzinfo), *rest) for at, *rest in rows]  # ODBC has only local times


def with_adbc(url, sql, since, key):
    from adbc_driver_postgresql import dbapi

    with dbapi.connect(url) as connection, connection.cursor() as cursor:
        (database,) = connection.adbc_get_objects().read_all().to_pylist()
        schemas = database["catalog_db_schemas"]
        tables = [
            f"{item['db_schema_name']}.{table['table_name']}" for item in schemas for table in item["db_schema_tables"]
        ]
        assert connection.adbc_get_table_schema("readings", db_schema_filter="history").field("level").type == "double"
        cursor.execute(sql, (since, key))
        rows = cursor.fetchall()
        cursor.execute(sql.replace("$1", f"'{since}'").replace("$2", f"'{key}'"))  # which uses COPY
        assert cursor.fetchall() == rows
    return tables, rows


if __name__ == "__main__":
    client, url, sql, since, key = sys.argv[1:]
    tables, rows = globals()[f"with_{client}"](url, sql, datetime.fromisoformat(since), key)
    print(*tables, sep="\n")
    for at, key, level, starts, running, mode in rows:
        print(round(at.timestamp()), key, level, starts, str(running).lower(), mode or "", sep="|")
