"""The console through a transfer of leadership, a failover and a lost majority."""

import os
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from cluster import STABLE_LEADER, Cluster
from test_console_areas import NODE_TESTS

# Without a token, a session ends with its leader.
SETTINGS = STABLE_LEADER | {"cluster.token": "the token of the console's cluster"}


@pytest.mark.browser
@pytest.mark.timeout(240)
def test_the_console_follows_its_cluster(tmp_path):
    class Control(BaseHTTPRequestHandler):
        """Lets the browser's test stop and start nodes: /kill/1, /start_nodes/1."""

        def do_POST(self):
            _, action, number = self.path.split("/")
            getattr(cluster, action)(int(number))
            self.send_response(204)
            self.end_headers()

    with Cluster(tmp_path, SETTINGS) as cluster, HTTPServer(("127.0.0.1", 0), Control) as control:
        cluster.transfer(1)
        threading.Thread(target=control.serve_forever, daemon=True).start()
        environment = {
            "ISTHMUS_TEST_CONSOLE": f"{cluster.nodes[3].url}/",
            "ISTHMUS_TEST_CONTROL": f"http://127.0.0.1:{control.server_port}/",
        }
        try:
            command = ["node", "--test-reporter=spec", "browser/cluster.test.js"]
            subprocess.run(command, cwd=NODE_TESTS, env=os.environ | environment, timeout=200, check=True)
        finally:
            control.shutdown()
