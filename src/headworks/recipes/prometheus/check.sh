# check.sh PORT PATH: succeeds if the server responds to the administrator with status 200.
set -eu
LOGIN=$(printf 'admin:%s' "$ADMIN_PASSWORD" | base64 | tr -d '\n') exec perl -MIO::Socket::INET -e '
    my ($port, $path) = @ARGV;
    my $server = IO::Socket::INET->new("127.0.0.1:$port") or die "cannot connect: $!\n";
    print $server "GET $path HTTP/1.0\r\nAuthorization: Basic $ENV{LOGIN}\r\n\r\n";
    my $status = <$server>;
    $status =~ m{^HTTP/\S+ 200 } or die "unexpected response: $status";
' "$@"
