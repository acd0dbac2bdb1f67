"""Azure's uamqp, which needs TLS: with_uamqp.py URL QUEUE. It fails if the broker does."""

import os
import sys

import uamqp
from uamqp.authentication import SASLPlain

URL, QUEUE = sys.argv[1:]


def login() -> SASLPlain:
    return SASLPlain(
        "localhost",
        "guest",
        "guest",
        port=int(URL.rsplit(":", 1)[1]),
        verify=os.environ["ISTHMUS_CERTIFICATES"] + "/ca.pem",
    )


def send(body: bytes) -> None:
    sender = uamqp.SendClient(f"{URL}/{QUEUE}", auth=login())
    sender.queue_message(uamqp.Message(body, application_properties={"n": 1}, footer={"x-f": 2}))
    assert sender.send_all_messages() == [uamqp.constants.MessageState.SendComplete]


with uamqp.ReceiveClient(f"{URL}/{QUEUE}", auth=login(), auto_complete=False) as receiver:

    def receive(body: bytes, failures: int) -> uamqp.Message:
        [message] = receiver.receive_message_batch(1, timeout=20_000)
        assert b"".join(message.get_data()) == body
        assert (message.application_properties, message.footer) == ({b"n": 1}, {b"x-f": 2})
        assert message.header.delivery_count == failures
        return message

    send(b"small")
    receive(b"small", 0).release()
    receive(b"small", 0).modify(True, False)
    receive(b"small", 1).reject()
    send(large := os.urandom(200_000))
    receive(large, 0).accept()
    assert receiver.receive_message_batch(1, timeout=200) == []
