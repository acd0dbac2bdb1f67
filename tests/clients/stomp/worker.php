<?php
// Moves four messages from QUEUE to QUEUE.out. Usage: worker.php PORT QUEUE
[, $port, $queue] = $argv;
// The default of two seconds is too short for a busy host.
ini_set('stomp.default_read_timeout_sec', '60');
$stomp = new Stomp("tcp://127.0.0.1:$port", 'kiosk', 'secret');
$stomp->subscribe($queue);
for ($i = 0; $i < 4; $i++) {
    $frame = $stomp->readFrame() or exit(1);
    $stomp->send("$queue.out", $frame->body, ['correlation-id' => $frame->headers['message-id']]);
    $stomp->ack($frame);
}
$stomp->send("$queue.out", 'end', ['receipt' => 'end']) or exit(1);
