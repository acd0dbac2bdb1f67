"""Moves four messages from QUEUE to QUEUE.out. Usage: worker.py PORT QUEUE"""

import sys
from queue import Queue

import stomp

port, queue = sys.argv[1:]
frames = Queue()
listener = stomp.ConnectionListener()
listener.on_message = listener.on_receipt = frames.put
connection = stomp.Connection([("127.0.0.1", int(port))])
connection.set_listener("", listener)
connection.connect("kiosk", "secret", wait=True)
connection.subscribe(queue, id=1, ack="client")
for _ in range(4):
    frame = frames.get()
    message_id = frame.headers["message-id"]
    connection.send(f"{queue}.out", frame.body, headers={"correlation-id": message_id})
    connection.ack(message_id, 1)
connection.send(f"{queue}.out", "end", receipt="end")
frames.get()
connection.disconnect()
