# Appends a byte to the file $ORDERS for each HTTP request, and responds with the file's size. The image has no Perl modules.
my ($AF_INET, $SOCK_STREAM) = (2, 1);
socket(my $listener, $AF_INET, $SOCK_STREAM, 0) or die "socket: $!";
bind($listener, pack("S n N x8", $AF_INET, 8080, 0)) or die "bind: $!";
listen($listener, 128) or die "listen: $!";

while (accept(my $client, $listener)) {
    my $line = <$client> or next;
    $line = <$client> while $line =~ /\S/;
    open(my $orders, ">>", $ENV{ORDERS}) or die "open: $!";
    syswrite($orders, "x");
    my $size = (-s $orders) + 0;
    print $client "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: ", length($size), "\r\n\r\n", $size;
}
