# Moves four messages from QUEUE to QUEUE.out. Usage: worker.pl PORT QUEUE
use strict;
use warnings;
use Net::Stomp;

my ($port, $queue) = @ARGV;
my $stomp = Net::Stomp->new({hostname => '127.0.0.1', port => $port});
$stomp->connect({login => 'kiosk', passcode => 'secret'});
$stomp->subscribe({destination => $queue, ack => 'client'});
for (1 .. 4) {
    my $frame = $stomp->receive_frame;
    my $id = $frame->headers->{'message-id'};
    $stomp->send({destination => "$queue.out", body => $frame->body, 'correlation-id' => $id});
    $stomp->ack({frame => $frame});
}
$stomp->send_transactional({destination => "$queue.out", body => 'end'}) or die 'no receipt';
$stomp->disconnect;
