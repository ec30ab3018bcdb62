# Rewrites an SQL dump so that the role :owner owns everything in the current database.
#
# Owners and privileges name the roles of another server, so those statements are dropped. Only lines that begin a
# statement are examined: the data of COPY, strings and function bodies pass through unchanged.

function fail(message) {
    print message > "/dev/stderr"
    failed = 1
    exit 1
}

# Tracks `closer`, the text that ends the open string or comment, and `is_open`, an unfinished statement.
function scan(rest,    at, token) {
    while (rest != "") {
        if (closer == "E") {
            if (!match(rest, /^([^'\\]|\\.|'')*'/)) return
            rest = substr(rest, RLENGTH + 1); closer = ""
        } else if (closer != "") {
            if (!(at = index(rest, closer))) return
            rest = substr(rest, at + length(closer)); closer = ""
        } else if (match(rest, /--|\/\*|[;'"]|[A-Za-z_][A-Za-z0-9_$]*'?|\$([A-Za-z_][A-Za-z0-9_]*)?\$/)) {
            token = substr(rest, RSTART, RLENGTH); rest = substr(rest, RSTART + RLENGTH)
            if (token == "--") return
            if (token == "/*") closer = "*/"
            else if (token ~ /^[Ee]'$/) closer = "E"
            else if (token ~ /'$/) closer = "'"
            else if (token ~ /^["$]/) closer = token
            if (token != "/*") is_open = token != ";"
        } else return
    }
}

BEGIN { as_owner = "SET ROLE :\"owner\";"; print as_owner }
is_copy { print; if ($0 ~ /^\\\.\r?$/) { is_copy = 0; print as_owner }; next }
closer != "" || is_open { scan($0); if (!skips) print; next }

/^-- PostgreSQL database dump\r?$/ { is_incomplete = is_preamble = 1 }
/^-- PostgreSQL database dump complete\r?$/ { is_incomplete = 0 }
/^-- (Data for )?Name: / { is_preamble = 0 }
/^-- PostgreSQL database cluster dump/ || /^(\\c(onnect)? |(CREATE|DROP) DATABASE )/ {
    fail("the dump selects its own database; use pg_dump without --create")
}
/^\\/ { print; next }
{
    scan($0)
    statements += $0 ~ /^[ \t]*[A-Za-z]/
    skips = (is_preamble && /^(DROP|ALTER) /) || /^ALTER .* OWNER TO ([^ ']+|"[^"]+");\r?$/ ||
        /^(GRANT|REVOKE|ALTER DEFAULT PRIVILEGES|(RE)?SET SESSION AUTHORIZATION|COMMENT ON EXTENSION)[ ;]/ ||
        /^(SET transaction_timeout |CREATE SCHEMA public;)/
    if (/^REVOKE .* ON (FUNCTION|PROCEDURE) .* FROM PUBLIC;\r?$/) skips = 0 # or any reader could call it
}
skips { next }
# The tables of extensions belong to the superuser.
/^COPY .* FROM stdin;\r?$/ { is_copy = 1; print "RESET ROLE;" }
/^CREATE EXTENSION IF NOT EXISTS "?[a-z0-9_-]+"?( .*)?;\r?$/ {
    name = $6; gsub(/[";\r]/, "", name)
    print "SELECT pg_catalog.set_config('role', 'none', false) FROM pg_catalog.pg_available_extension_versions"
    print "    WHERE name = '" name "' HAVING NOT pg_catalog.bool_or(trusted OR NOT superuser);"
    print; print as_owner; next
}
{ print }

END {
    if (failed) exit 1
    if (is_incomplete || is_copy || closer != "") fail("the dump is truncated")
    if (!statements) fail("the dump is empty")
}
