# Moves four messages from QUEUE to QUEUE.out. Usage: worker.rb PORT QUEUE
require 'stomp'

port, queue = ARGV
client = Stomp::Client.new('kiosk', 'secret', '127.0.0.1', port.to_i)
frames = Queue.new
client.subscribe(queue, ack: 'client') { |frame| frames << frame }
4.times do
  frame = frames.pop
  client.publish("#{queue}.out", frame.body, 'correlation-id' => frame.headers['message-id'])
  client.ack(frame)
end
client.unsubscribe(queue)
client.publish("#{queue}.out", 'end') { |receipt| frames << receipt }
frames.pop
client.close
