# Unpacks a restored dump, writes the accounts, then runs the server with the given options.
set -eu
umask 077
cd "$DATA_DIR"
[ -z "${HEADWORKS_DUMP:-}" ] || tar -xf "$HEADWORKS_DUMP"
rm -rf snapshot
printenv CONFIG >prometheus.yml
# Prometheus accepts only bcrypt hashes, which Perl gets from the C library.
perl -e '
    my @characters = (".", "/", "A" .. "Z", "a" .. "z", 0 .. 9);
    print "basic_auth_users:\n";
    for (["admin", $ENV{ADMIN_PASSWORD}], map { [split] } grep { /\S/ } split /\n/, $ENV{ACCOUNTS}) {
        my ($user, $password) = @$_;
        my $hash = crypt($password, q($2b$08$) . join "", map { $characters[rand @characters] } 1 .. 22);
        $hash =~ /^\$2b\$/ or die "cannot hash passwords: the C library does not support bcrypt\n";
        print qq(  "$user": "$hash"\n);
    }' >web.yml
exec prometheus --config.file=prometheus.yml --web.config.file=web.yml --storage.tsdb.path=tsdb "$@"
