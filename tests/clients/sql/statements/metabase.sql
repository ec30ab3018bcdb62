-- The statements of a schema sync by Metabase (Metabase, Inc.), reduced to the tables and functions that they need.
-- They were derived from its PostgreSQL driver and from published logs, not captured.

-- zone
show timezone;
-- privileges
select t.schemaname as schema, t.objectname as table,
  pg_catalog.has_any_column_privilege(current_user, t.schemaname || '.' || t.objectname, 'select') as select,
  pg_catalog.has_any_column_privilege(current_user, t.schemaname || '.' || t.objectname, 'update') as update,
  pg_catalog.has_table_privilege(current_user, t.schemaname || '.' || t.objectname, 'delete') as delete
from (select schemaname, tablename as objectname from pg_catalog.pg_tables
  union select schemaname, viewname from pg_catalog.pg_views union select schemaname, matviewname from pg_catalog.pg_matviews) t
where t.schemaname !~ '^pg_' and pg_catalog.has_schema_privilege(current_user, t.schemaname, 'usage');
-- tables
SELECT "n"."nspname" AS "schema", "c"."relname" AS "name", CASE "c"."relkind" WHEN 'r' THEN 'TABLE' ELSE NULL END AS "type",
  "d"."description", NULLIF("stat"."n_live_tup", 0) AS "estimated_row_count"
FROM "pg_catalog"."pg_class" AS "c" INNER JOIN "pg_catalog"."pg_namespace" AS "n" ON "c"."relnamespace" = "n"."oid"
LEFT JOIN "pg_catalog"."pg_description" AS "d" ON ("c"."oid" = "d"."objoid") AND ("d"."classoid" = 'pg_class'::regclass)
LEFT JOIN "pg_stat_user_tables" AS "stat" ON ("n"."nspname" = "stat"."schemaname") AND ("c"."relname" = "stat"."relname")
WHERE ("n"."nspname" !~ '^pg_') AND c.relkind in ('r', 'p', 'v', 'f', 'm') ORDER BY "type" ASC, "schema" ASC, "name" ASC;
-- enums
SELECT nspname, typname FROM pg_type t JOIN pg_namespace n ON n.oid = t.typnamespace
WHERE t.oid IN (SELECT DISTINCT enumtypid FROM pg_enum e);
-- columns
SELECT "c"."column_name" AS "name", CASE WHEN "c"."udt_schema" IN ('public', 'pg_catalog') THEN FORMAT('%s', "c"."udt_name")
    ELSE FORMAT('"%s"."%s"', "c"."udt_schema", "c"."udt_name") END AS "database-type",
  "c"."ordinal_position" - 1 AS "database-position", "c"."table_schema" AS "table-schema", "c"."table_name" AS "table-name",
  "pk"."column_name" IS NOT NULL AS "pk?",
  COL_DESCRIPTION(CAST(CAST(FORMAT('%I.%I', CAST("c"."table_schema" AS TEXT), CAST("c"."table_name" AS TEXT)) AS REGCLASS) AS OID),
    "c"."ordinal_position") AS "field-comment",
  (LOWER("column_default") = 'null') AND ("is_nullable" = 'NO') AS "database-required", "column_default" AS "database-default",
  (("column_default" IS NOT NULL) AND ("column_default" LIKE '%nextval(%')) OR ("is_identity" <> 'NO') AS "database-is-auto-increment",
  "is_generated" = 'ALWAYS' AS "database-is-generated"
FROM "information_schema"."columns" AS "c"
LEFT JOIN (SELECT "tc"."table_schema", "tc"."table_name", "kc"."column_name" FROM "information_schema"."table_constraints" AS "tc"
  INNER JOIN "information_schema"."key_column_usage" AS "kc" ON "tc"."constraint_name" = "kc"."constraint_name"
  WHERE "tc"."constraint_type" = 'PRIMARY KEY') AS "pk" ON "c"."column_name" = "pk"."column_name"
WHERE c.table_schema !~ '^information_schema|catalog_history|pg_' AND ("c"."table_schema" IN ('history'))
UNION ALL
SELECT "pa"."attname", FORMAT('%s', "pt"."typname"), "pa"."attnum" - 1, "pn"."nspname", "pc"."relname", FALSE,
  COL_DESCRIPTION("pc"."oid", "pa"."attnum"), FALSE, NULL, FALSE, FALSE
FROM "pg_catalog"."pg_class" AS "pc" INNER JOIN "pg_catalog"."pg_namespace" AS "pn" ON "pn"."oid" = "pc"."relnamespace"
INNER JOIN "pg_catalog"."pg_attribute" AS "pa" ON "pa"."attrelid" = "pc"."oid"
INNER JOIN "pg_catalog"."pg_type" AS "pt" ON "pt"."oid" = "pa"."atttypid" WHERE "pc"."relkind" = 'm'
ORDER BY "table-schema" ASC, "table-name" ASC, "database-position" ASC;
-- foreign keys
SELECT "fk_ns"."nspname", "fk_column"."attname", "pk_column"."attname" FROM "pg_constraint" AS "c"
INNER JOIN "pg_namespace" AS "fk_ns" ON "c"."connamespace" = "fk_ns"."oid"
INNER JOIN "pg_attribute" AS "fk_column" ON "c"."conrelid" = "fk_column"."attrelid"
INNER JOIN "pg_attribute" AS "pk_column" ON "c"."confrelid" = "pk_column"."attrelid"
WHERE ("c"."contype" = 'f'::char) AND ("fk_column"."attnum" = ANY(c.conkey)) AND ("pk_column"."attnum" = ANY(c.confkey));
-- indexes
SELECT TRIM(BOTH '"' FROM PG_CATALOG.PG_GET_INDEXDEF("tmp"."ci_oid", "tmp"."pos", FALSE)) AS "field-name"
FROM (SELECT "ci"."oid" AS "ci_oid", (INFORMATION_SCHEMA._PG_EXPANDARRAY("i"."indkey"))."n" AS "pos"
  FROM "pg_catalog"."pg_index" AS "i" INNER JOIN "pg_catalog"."pg_class" AS "ci" ON "ci"."oid" = "i"."indexrelid"
  WHERE PG_CATALOG.PG_GET_EXPR("i"."indpred", "i"."indrelid") IS NULL) AS "tmp" WHERE "tmp"."pos" = 1;
-- probe
SELECT TRUE AS "_" FROM "history"."readings" WHERE 1 <> 1 LIMIT 0;
-- sample
SELECT "history"."readings"."level" AS "level", SUBSTRING("history"."readings"."key", 1, 1234) AS "substring1"
FROM "history"."readings" LIMIT 10000;
-- question
SELECT CAST("history"."readings"."time" AS date) AS "time", COUNT(*) AS "count",
  CAST(SUM("history"."readings"."starts") AS DOUBLE PRECISION) / NULLIF(CAST(COUNT(*) AS DOUBLE PRECISION), 0.0) AS "mean"
FROM "history"."readings" WHERE "history"."readings"."time" >= DATE_TRUNC('month', (NOW() + INTERVAL '-1200 month'))
GROUP BY CAST("history"."readings"."time" AS date) ORDER BY CAST("history"."readings"."time" AS date) ASC;
