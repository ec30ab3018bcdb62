"""The database of an app on `use: postgresql`: import, export, clone, read-only bindings and declared settings."""

import gzip
import subprocess
from collections.abc import Iterator

import psycopg
import pytest

from support.cli import HW, Site
from support.ports import free_port
from support.recipes import IDLE, QUICK, deploy, environment_of, service_site

SERVER = """services:
  db:
    use: postgresql
    vars: {port: %d, shared_buffers: 16MB}
    extensions: [pg_trgm, pg_buffercache]
    settings: {timezone: Europe/Berlin, application_name: "a b 'c' $HOME"}
    locale: de-DE
"""
TRAP = "a\nGRANT ALL ON t TO x;\nALTER TABLE t OWNER TO x;\n\\connect postgres\n\\.\nit's $$ -- /*"
SCHEMA = f"""
create role former; create role visitor; create extension hstore; create extension pg_visibility;
create schema extra authorization former;
create table extra.notes (id serial primary key, note text, tags hstore);
insert into extra.notes (note) values ($x${TRAP}$x$), ('Zebra'), ('Äpfel');
comment on table extra.notes is $x${TRAP}$x$;
create function extra.trap() returns text language sql as $f$ select $x${TRAP}$x$ $f$;
create function extra.wipe() returns void security definer language sql as 'delete from extra.notes';
revoke execute on function extra.wipe from public;
alter table extra.notes owner to former; grant select on extra.notes to visitor;
"""
WEB = f"services: {{web: {{{IDLE}, {QUICK}, bind: %s}}}}"


def query(url, sql):
    with psycopg.connect(url, autocommit=True) as connection:
        cursor = connection.execute(sql)
        return cursor.fetchall() if cursor.description else []


def admin(here, *command):
    return here.hw("service", "exec", "db", *command).good().out


def dump(here, *options):
    command = [HW, "--home", str(here.home), "service", "exec", "db", "pg_dump", *options, "origin"]
    return subprocess.run(command, capture_output=True, check=True, cwd="/").stdout


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    with service_site() as platform:
        platform.up(SERVER % free_port())
        admin(platform, "createdb", "origin")
        admin(platform, "psql", "-c", SCHEMA, "origin")
        for name, options in {"plain": ["--clean"], "inserts": ["--inserts"], "custom": ["-Fc"]}.items():
            (platform.root / name).write_bytes(dump(platform, *options))
        (platform.root / "tar.gz").write_bytes(gzip.compress(dump(platform, "-Ft")))
        admin(platform, "psql", "-c", "drop database origin", "-c", "drop role former, visitor")
        yield platform


def test_foreign_dumps_belong_to_the_app_and_damaged_ones_change_nothing(here: Site) -> None:
    here.hw("service", "import", "db", "shop", str(here.root / "custom")).good()
    assert "empty database" not in deploy(here, "shop", WEB % "db").good().err
    url, pid = environment_of(here, "web")["DATABASE_URL"], here.units()["web"]["pid"]
    assert "--replace" in here.hw("service", "import", "db", "shop", str(here.root / "plain")).err
    for name in ("plain", "inserts", "tar.gz"):
        with psycopg.connect(url):
            done = here.hw("service", "import", "db", "shop", str(here.root / name), "--replace").good()
        assert "web wrote while it was loading" in done.err
        notes = "select note, extra.trap(), obj_description(tableoid) from extra.notes order by note"
        assert query(url, notes) == [(note, TRAP, TRAP) for note in (TRAP, "Äpfel", "Zebra")]
        query(url, "alter table extra.notes add more int; insert into extra.notes (note) values (similarity('a', 'a'))")
    assert here.units()["web"]["pid"] != pid

    plain, custom = (here.root / "plain").read_bytes(), (here.root / "custom").read_bytes()
    damaged = [plain[: plain.index(b"Zebra")], plain[: plain.rindex(b"ALTER TABLE")], custom[:-30], b"", b"a,b\n1,2\n"]
    for content in (*damaged, gzip.compress(plain)[:-4], b"\\connect postgres\ncreate table t ();"):
        (here.root / "bad").write_bytes(content)
        done = here.hw("service", "import", "db", "shop", str(here.root / "bad"), "--replace")
        assert done.code == 1 and "no database was changed" in done.err, content[-40:]
    assert query(url, "select count(more), count(*) from extra.notes") == [(0, 4)]
    assert "new.app_" not in admin(here, "psql", "-l")


def test_a_clone_is_separate_and_a_read_only_binding_cannot_write(here: Site) -> None:
    here.hw("service", "import", "db", "wiki", str(here.root / "plain")).good()
    here.hw("service", "clone", "db", "wiki", "copy").good()
    here.hw("service", "export", "db", "copy", str(here.root / "copy.sql")).good()
    assert "Äpfel" in (here.root / "copy.sql").read_text() and (here.root / "copy.sql").stat().st_mode & 0o077 == 0
    assert "did you mean `wiki`" in here.hw("service", "export", "db", "wikki", "-").err
    deploy(here, "copy", WEB.replace("web", "writer") % "db").good()
    writer, report = environment_of(here, "writer")["DATABASE_URL"], WEB.replace("web", "reader")

    assert "did you mean `copy`" in deploy(here, "report", report % "{db: {app: coppy}}").good().err
    assert "empty database" not in deploy(here, "report", report % "{db: {app: copy, read_only: true}}").good().err
    deploy(here, "report", report % "{db: {app: copy}}").good()
    with psycopg.connect(environment_of(here, "reader")["DATABASE_URL"], autocommit=True) as session:
        deploy(here, "report", report % "{db: {app: copy, read_only: true}}").good()
        with pytest.raises(psycopg.OperationalError):
            session.execute("select pg_sleep(20)")
    reader = environment_of(here, "reader")["DATABASE_URL"]
    query(writer, "delete from extra.notes where id > 1; create table later as select 1")
    assert query(reader, "select count(*) from extra.notes, later") == [(1,)]
    for statement in ("delete from later", "create table t ()", "set role app_copy", "reset role; drop table later"):
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            query(reader, statement)
    here.hw("service", "clone", "db", "wiki", "copy", "--replace").good()
    with pytest.raises(psycopg.errors.InsufficientPrivilege):
        query(reader, "select extra.wipe()")
    assert query(reader, "select count(*) from extra.notes") == [(3,)]


def test_binding_fields_and_settings_reach_a_client_and_follow_the_service(here: Site) -> None:
    env = """{DSN: "host=${db.host} port=${db.port} user=${db.username} password=${db.password} dbname=${db.database}",
      DATABASE_URL: "${db.url}?sslmode=disable", LITERAL: "$${db.host}"}"""
    assert (
        "warning: this overrides"
        not in deploy(here, "fields", (WEB % f"db, env: {env}").replace("web", "api")).good().err
    )
    here.up(SERVER % (port := free_port()))
    here.hw("service", "exec", "db", "true").good()
    variables = environment_of(here, "api")
    assert f"port={port} " in variables["DSN"] and variables["LITERAL"] == "${db.host}"
    assert variables["DATABASE_URL"].endswith(f":{port}/app_fields?sslmode=disable")
    settings = (
        "select current_setting('timezone'), current_setting('application_name'), 'Äpfel' < 'b', show_limit() > 0"
    )
    assert query(variables["DSN"], settings) == [("Europe/Berlin", "a b 'c' $HOME", True, True)]

    (here.root / "cwd").mkdir(mode=0o755)
    command = [HW, "--home", str(here.home), "service", "exec", "db", "pwd"]
    assert subprocess.check_output(command, cwd=here.root / "cwd", text=True).strip() == str(here.root / "cwd")


@pytest.mark.parametrize(
    ("change", "message"),
    [
        (("pg_trgm", "pg_tirgram"), "cannot find the extension `pg_tirgram`"),
        (("pg_trgm", '"a; drop"'), "invalid name"),
        (("Europe/Berlin", '"a\\nfsync=off"'), "line break"),
        (("locale: de-DE", "version: 99"), "keeps running version"),
        (("services:", f"services:\n  x: {{{IDLE}, version: 1}}"), "`version` requires `use`"),
        (("services:", f"services:\n  x: {{{IDLE}, env: {{A: '${{db.host}}'}}}}"), "does not bind `db`"),
        (("services:", f"services:\n  x: {{{IDLE}, bind: db, env: {{A: '${{db.hots}}'}}}}"), "did you mean `host`"),
    ],
)
def test_invalid_declarations_are_explained(here: Site, change: tuple[str, str], message: str) -> None:
    here.write((SERVER % free_port()).replace(*change))
    assert message in here.hw("plan").err
