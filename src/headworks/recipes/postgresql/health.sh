# Succeeds while the server accepts logins. A long crash recovery fails too: after the restart, the unit is not ready
# until the recovery has ended. A restart would not repair a password that was changed with SQL.
error=$(psql -Xqw -c "" postgres 2>&1) && exit
echo "$error" >&2
case $error in *"password authentication failed"*) exit 0 ;; esac
exit 1
