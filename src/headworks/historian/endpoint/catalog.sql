-- PostgreSQL's system tables and functions, as far as clients use them to list tables and columns.
-- A definition ends with a semicolon at the end of a line, and may only refer to earlier ones.
-- `information_schema.NAME` is `information_NAME` here. DuckDB itself has further functions, such as obj_description.
-- A macro's arguments are inserted as they are, so the columns in its subqueries have names that clients do not use.

-- The inputs, which catalog.py passes as JSON.

set variable listed_settings = $1::json;

create table client.listed_types as select unnest(from_json($1::json,
  '[{"oid": "int", "name": "text", "sql_name": "text", "size": "int2", "array_oid": "int", "category": "text"}]'),
  recursive := true);

create table client.listed_tables (listed_schema_oid, listed_schema, listed_oid, listed_table) as select unnest(
  from_json($1::json, '[{"schema_oid": "int", "schema": "text", "oid": "int", "name": "text"}]'), recursive := true);

create table client.listed_columns as select unnest(from_json($1::json,
  '[{"table_oid": "int", "number": "int2", "column_name": "text", "type_oid": "int"}]'), recursive := true);

-- Functions that DuckDB defines differently. See also agreement.py.

create macro array_length(items) as len(items), (items, dimension) as nullif(system.main.array_length(items, dimension), 0);
create macro array_lower(items, dimension) as if(dimension = 1 and len(items) > 0, 1, null);
create macro array_upper(items, dimension) as if(dimension = 1, nullif(len(items), 0), null);
create macro array_cat(head, tail) as if(head is null and tail is null, null, list_concat(head, tail));
create macro string_to_array(whole, separator) as case when whole = '' then []
  when separator = '' and whole is not null then [whole] else string_split(whole, coalesce(separator, '')) end;
create macro split_part(whole, separator, number) as if(number = 0, error('the fields of split_part count from 1'),
  system.main.split_part(whole, if(separator = '', chr(0), separator), number));
create macro not_negative(number) as
  if(number < 0, error('a position or length in a string cannot be negative; use right() or left()'), number::bigint);
create macro substr(whole, since) as system.main.substr(whole, not_negative(since)),
  (whole, since, characters) as system.main.substr(whole, not_negative(since), not_negative(characters));
create macro "substring"(whole, since) as substr(whole, since), (whole, since, characters) as substr(whole, since, characters);
create macro "trim"(whole, characters := ' ') as system.main.trim(whole, characters);
create macro ltrim(whole, characters := ' ') as system.main.ltrim(whole, characters);
create macro rtrim(whole, characters := ' ') as system.main.rtrim(whole, characters);
create macro to_hex(number) as if(number < 0, error('to_hex takes no negative number'), lower(hex(number + 0)));
create macro json_array_length(items) as if(json_type(items) <> 'ARRAY', error('the JSON value is not an array'),
  system.main.json_array_length(items)), (items, path) as system.main.json_array_length(items, path);
create macro pg_size_pretty(bytes) as error('pg_size_pretty is not supported; use format_bytes');
create macro pg_typeof(operand) as error('pg_typeof is not supported; use typeof');
-- PostgreSQL reverses the sign of UTC+3, and takes an abbreviation such as CET for a fixed offset.
create macro timezone(moment) as system.main.timezone(moment), (zone, moment) as system.main.timezone(
  if(regexp_full_match(zone::text, '(?i)[a-z]*[+-]\d.*|[a-z]{3,4}') and upper(zone::text) not in ('UTC', 'GMT')
    and typeof(zone) = 'VARCHAR', error('the time zone ' || zone || ' is ambiguous; use a name such as Europe/Berlin'), zone), moment);

-- System functions

create macro current_setting(wanted) as coalesce(getvariable('listed_settings') ->> lower(wanted),
  error('the setting ' || wanted || ' does not exist')), (wanted, may_be_missing) as getvariable('listed_settings') ->> lower(wanted);
create macro version() as 'PostgreSQL ' || current_setting('server_version') || ' (Headworks)';
create macro current_database() as current_setting('database');
create macro current_catalog() as current_database();
create macro current_schema() as current_setting('schema');
create macro current_schemas(implicit) as if(implicit, ['pg_catalog', current_schema()], [current_schema()]);
create macro "session_user"() as current_setting('session_authorization');
create macro "current_user"() as current_setting('session_authorization');
create macro "user"() as current_setting('session_authorization');
create macro pg_get_userbyid(id) as 'headworks';
create macro pg_backend_pid() as 0;
create macro pg_advisory_unlock_all() as null::text;
create macro pg_is_in_recovery() as false;
create macro pg_encoding_to_char(id) as 'UTF8';
create macro pg_table_is_visible(id) as
  id in (select listed_oid from client.listed_tables where listed_schema = current_schema());
create macro to_regclass(wanted) as coalesce(try_cast(wanted as int), (
  select min(listed_oid) from client.listed_tables
  where replace(wanted::text, '"', '') = listed_schema || '.' || listed_table
    or (replace(wanted::text, '"', '') = listed_table and listed_schema = current_schema())));
create macro to_regtype(wanted) as
  (select type_id from client.listed_types as t(type_id, short_name, long_name) where wanted in (short_name, long_name));
create macro format_type(id, modifier) as
  (select long_name from client.listed_types as t(type_id, short_name, long_name) where type_id = id);
create macro pg_get_expr(source, id, pretty := false) as null::text;
create macro pg_get_constraintdef(id) as null::text, (id, pretty) as null::text;
create macro pg_get_indexdef(id) as null::text, (id, number, pretty) as null::text;
create macro pg_get_serial_sequence(relation, attribute) as null::text;
create macro pg_get_statisticsobjdef_columns(id) as null::text;
create macro pg_get_partkeydef(id) as null::text;
create macro pg_get_ruledef(id) as null::text;
create macro pg_tablespace_location(id) as '';
create macro pg_table_size(id) as null::bigint;
create macro pg_relation_size(id) as null::bigint;
create macro pg_total_relation_size(id) as null::bigint;
create macro pg_database_size(id) as null::bigint;
create macro pg_stat_get_numscans(id) as 0;
create macro permits_reading(wanted) as regexp_matches(wanted, '(?i)(select|usage|connect) *(,|$)');
create macro has_table_privilege(id, wanted) as permits_reading(wanted), (who, id, wanted) as permits_reading(wanted);
create macro has_any_column_privilege(id, wanted) as permits_reading(wanted), (who, id, wanted) as permits_reading(wanted);
create macro has_column_privilege(id, field, wanted) as permits_reading(wanted), (who, id, field, wanted) as permits_reading(wanted);
create macro has_schema_privilege(id, wanted) as permits_reading(wanted), (who, id, wanted) as permits_reading(wanted);
create macro has_database_privilege(id, wanted) as permits_reading(wanted), (who, id, wanted) as permits_reading(wanted);
create macro pg_relation_is_publishable(id) as false;
create macro parse_ident(words) as list_transform(
  regexp_extract_all(words, '"(?:[^"]|"")*"|[^."]+'), lambda word: if(word[1] = '"', replace(word[2:-2], '""', '"'), lower(word)));
create macro _pg_expandarray(items) as {x: items[1], n: 1};

-- Tables with rows

create view client.pg_settings as
  select key as name, value ->> '$' as setting from json_each(getvariable('listed_settings'));

create view client.pg_database as select 1 as oid, current_database() as datname, 10 as datdba, 6 as encoding,
  'C' as datcollate, 'C' as datctype, 'c' as datlocprovider, null::text as daticulocale, false as datistemplate,
  true as datallowconn, -1 as datconnlimit, 0 as dattablespace, null::text[] as datacl;

create view client.pg_namespace as select *, 10 as nspowner, null::text[] as nspacl from (
  select distinct listed_schema_oid as oid, listed_schema as nspname from client.listed_tables
  union all select 11, 'pg_catalog');

create view client.pg_class as select listed_oid as oid, listed_table as relname, listed_schema_oid as relnamespace,
  'r' as relkind, 'p' as relpersistence, 'd' as relreplident, -1::float as reltuples, 0 as relpages,
  10 as relowner, 0 as relam, 0 as reltype, 0 as reloftype, 0 as reltablespace, 0 as reltoastrelid, 0::int2 as relchecks,
  false as relhasindex, false as relhasrules, false as relhastriggers, false as relhassubclass, false as relispartition,
  false as relrowsecurity, false as relforcerowsecurity,
  null::text[] as reloptions, null::text[] as relacl, null::text as relpartbound
  from client.listed_tables;

create view client.pg_attribute as select table_oid as attrelid, column_name as attname, number as attnum,
  type_oid as atttypid, size as attlen, -1 as atttypmod, 0 as attndims, 0 as attcollation, -1 as attstattarget,
  false as attnotnull, false as atthasdef, false as attisdropped, true as attislocal, 0 as attinhcount,
  '' as attidentity, '' as attgenerated, 'p' as attstorage, '' as attcompression, null::text[] as attacl,
  null::text[] as attfdwoptions
  from client.listed_columns join client.listed_types on oid = type_oid order by table_oid, number;

-- ADBC and Npgsql recognize a type by the name of its receive function.
create view client.pg_type as select *, 11 as typnamespace, 10 as typowner, 'b' as typtype, ',' as typdelim,
  0 as typrelid, 0 as typbasetype, 0 as typndims, 0 as typcollation, -1 as typtypmod, false as typnotnull,
  null::text as typdefault, typlen in (1, 2, 4, 8) as typbyval, false as typispreferred, 'i' as typalign, 'p' as typstorage,
  typinput[:-3] || 'recv' as typreceive, typinput[:-3] || 'send' as typsend, typinput[:-3] || 'out' as typoutput,
  '-' as typmodin, '-' as typmodout, '-' as typanalyze
  from (
    select oid, name as typname, size as typlen, category as typcategory, 0 as typelem, array_oid as typarray,
      name || if(name similar to 'time.*|date|interval|numeric|json|uuid', '_', '') || 'in' as typinput from client.listed_types
    union all select array_oid, '_' || name, -1::int2, 'A', oid, 0, 'array_in' from client.listed_types where array_oid > 0);

create view client.pg_proc as select distinct typreceive as oid, typreceive as proname, 11 as pronamespace,
  null::text as proargdefaults from client.pg_type;

create view client.pg_tables as select listed_schema as schemaname, listed_table as tablename, 'headworks' as tableowner
  from client.listed_tables;

create view client.pg_stat_user_tables as select listed_oid as relid, listed_schema as schemaname, listed_table as relname,
  null::bigint as n_live_tup from client.listed_tables;

create view client.pg_roles as select 10 as oid, 'headworks' as rolname, false as rolsuper, true as rolinherit,
  false as rolcreaterole, false as rolcreatedb, false as rolcanlogin, false as rolreplication, false as rolbypassrls,
  -1 as rolconnlimit, null::text as rolpassword, null::timestamptz as rolvaliduntil;

create view client.pg_user as select rolname as usename, oid as usesysid from client.pg_roles;

create view client.pg_conversion as select 6 as contoencoding;

-- JDBC reads the reserved words from the function of this name.
create macro pg_get_keywords() as table select keyword_name as word from duckdb_keywords() where keyword_category = 'reserved';

create view client.information_schemata as
  select current_database() as catalog_name, nspname as schema_name, 'headworks' as schema_owner from client.pg_namespace;

create view client.information_tables as select current_database() as table_catalog, listed_schema as table_schema,
  listed_table as table_name, 'BASE TABLE' as table_type, 'NO' as is_insertable_into
  from client.listed_tables;

create view client.information_columns as select current_database() as table_catalog, listed_schema as table_schema,
  listed_table as table_name, column_name, number::int as ordinal_position, null::text as column_default, 'YES' as is_nullable,
  sql_name as data_type, null::int as character_maximum_length, null::int as numeric_precision,
  null::int as numeric_scale, null::int as datetime_precision, 'pg_catalog' as udt_schema, name as udt_name,
  'NO' as is_identity, 'NEVER' as is_generated, 'NO' as is_updatable, null::int as character_octet_length,
  null::int as numeric_precision_radix, null::text as character_set_catalog, null::text as character_set_schema,
  null::text as character_set_name, null::text as collation_catalog
  from client.listed_columns join client.listed_types on oid = type_oid join client.listed_tables on listed_oid = table_oid
  order by table_oid, number;

-- Tables without rows

create table client.pg_am (oid int, amname text);
create table client.pg_attrdef (oid int, adrelid int, adnum int2, adbin text);
create table client.pg_collation (oid int, collname text, collnamespace int);
create table client.pg_constraint (oid int, conname text, connamespace int, contype text, conrelid int, contypid int,
  conindid int, conparentid int, confrelid int, conkey int2[], confkey int2[], confupdtype text, confdeltype text,
  condeferrable bool, condeferred bool, convalidated bool);
create table client.pg_depend (classid int, objid int, objsubid int, refclassid int, refobjid int, refobjsubid int, deptype text);
create table client.pg_description (objoid int, classoid int, objsubid int, description text);
create table client.pg_enum (oid int, enumtypid int, enumsortorder float, enumlabel text);
create table client.pg_extension (oid int, extname text, extversion text, extnamespace int);
create table client.pg_foreign_table (ftrelid int, ftserver int);
create table client.pg_index (indexrelid int, indrelid int, indnatts int2, indnkeyatts int2, indisunique bool,
  indnullsnotdistinct bool, indisprimary bool, indisclustered bool, indisvalid bool, indkey int2[], indclass int[],
  indoption int2[], indexprs text, indpred text);
create table client.pg_inherits (inhrelid int, inhparent int, inhseqno int, inhdetachpending bool);
create table client.pg_matviews (schemaname text, matviewname text);
create table client.pg_opclass (oid int, opcname text, opcdefault bool);
create table client.pg_policies (schemaname text, tablename text, policyname text);
create table client.pg_policy (oid int, polname text, polrelid int, polcmd text, polpermissive bool, polroles int[],
  polqual text, polwithcheck text);
create table client.pg_publication (oid int, pubname text, puballtables bool);
create table client.pg_publication_namespace (pnpubid int, pnnspid int);
create table client.pg_publication_rel (prpubid int, prrelid int, prqual text, prattrs int2[]);
create table client.pg_range (rngtypid int, rngsubtype int, rngmultitypid int);
create table client.pg_rewrite (oid int, rulename text, ev_class int);
create table client.pg_sequence (seqrelid int, seqstart int8, seqincrement int8, seqmin int8, seqmax int8,
  seqcache int8, seqcycle bool);
create table client.pg_shdescription (objoid int, classoid int, description text);
create table client.pg_statistic_ext (oid int, stxrelid int, stxname text, stxnamespace int, stxkind text[],
  stxstattarget int);
create table client.pg_tablespace (oid int, spcname text);
create table client.pg_trigger (oid int, tgname text, tgrelid int, tgfoid int, tgisinternal bool);
create table client.pg_views (schemaname text, viewname text, definition text);
create table client.information_views (table_catalog text, table_schema text, table_name text, view_definition text);
create table client.information_table_constraints (constraint_catalog text, constraint_schema text,
  constraint_name text, table_catalog text, table_schema text, table_name text, constraint_type text);
create table client.information_key_column_usage (constraint_catalog text, constraint_schema text, constraint_name text,
  table_catalog text, table_schema text, table_name text, column_name text, ordinal_position int);
create table client.information_referential_constraints (constraint_catalog text, constraint_schema text,
  constraint_name text, unique_constraint_catalog text, unique_constraint_schema text, unique_constraint_name text);
create view client.information_character_sets as select 'UTF8' as character_set_name;
