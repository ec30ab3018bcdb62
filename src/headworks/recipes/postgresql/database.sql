-- Prepares the current database for the role :owner: the declared extensions, and the rights of read-only bindings.
SET client_min_messages = warning;
SET search_path = pg_catalog;
\set extensions `printenv EXTENSIONS`
SELECT 'read_' || :'owner' AS reader \gset

SELECT format('CREATE EXTENSION IF NOT EXISTS %I%s CASCADE', name,
              CASE WHEN NOT EXISTS (SELECT FROM pg_available_extension_versions AS known
                                    WHERE known.name = declared.name AND schema IS NOT NULL)
                   THEN ' SCHEMA public' END)
    FROM unnest(string_to_array(:'extensions', E'\n')) AS declared (name) \gexec

SELECT EXISTS (SELECT FROM pg_roles WHERE rolname = :'reader')
       AND NOT EXISTS (SELECT FROM pg_default_acl, aclexplode(defaclacl) JOIN pg_roles ON pg_roles.oid = grantee
                       WHERE rolname = :'reader') AS is_new \gset
\if :is_new
BEGIN;
ALTER DEFAULT PRIVILEGES FOR ROLE :"owner" GRANT USAGE ON SCHEMAS TO :"reader";
ALTER DEFAULT PRIVILEGES FOR ROLE :"owner" GRANT SELECT ON TABLES TO :"reader";
ALTER DEFAULT PRIVILEGES FOR ROLE :"owner" GRANT SELECT ON SEQUENCES TO :"reader";
SELECT format('GRANT CONNECT ON DATABASE %I TO %I', current_database(), :'reader') \gexec
SELECT format('GRANT USAGE ON SCHEMA %I TO %I', nspname, :'reader'),
       format('GRANT SELECT ON ALL TABLES IN SCHEMA %I TO %I', nspname, :'reader'),
       format('GRANT SELECT ON ALL SEQUENCES IN SCHEMA %I TO %I', nspname, :'reader')
    FROM pg_namespace WHERE nspname !~ '^pg_' AND nspname <> 'information_schema' \gexec
COMMIT;
\endif
