"""An HTTP endpoint for SNS, which refuses notifications until it is opened."""

import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        is_accepted = self.server.is_open or body["Type"] != "Notification"
        if is_accepted:
            self.server.bodies.append(body)
        self.send_response(200 if is_accepted else 503)
        self.end_headers()

    def log_message(self, *_):
        pass


class Webhook(ThreadingHTTPServer):
    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}/"
        self.is_open, self.bodies = False, []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def open(self):
        self.is_open, self.bodies = True, []

    def received(self, topic, kind):
        return [body for body in self.bodies if (body["TopicArn"], body["Type"]) == (topic, kind)]

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()
