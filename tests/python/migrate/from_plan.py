"""Plans a source with the CLI, and runs a broker on the result."""

import contextlib
import json
import subprocess

from broker import Broker, binary


class Plan:
    """The report of `isthmus migrate plan`, and the folder that it has written."""

    def __init__(self, source, out, *options):
        done = subprocess.run([binary(), "migrate", "plan", source, "--out", out, "--json", *options],
                              capture_output=True, text=True, check=False)
        assert done.stdout, done.stderr
        self.out = out
        self.printed = done.stdout + done.stderr
        self.items = json.loads(done.stdout)["items"]
        refused = [item for item in self.items if item["subject"].startswith("setting ")
                   or item["detail"].startswith("the import refuses")]
        assert not refused

    def item(self, subject):
        found, = (item for item in self.items if item["subject"] == subject)
        return found

    def command(self, broker, *words):
        """Runs the CLI as the broker's administrator."""
        url = f"http://admin:admin-password@127.0.0.1:{broker.ports['http']}"
        done = subprocess.run([binary(), *words, "--url", url], capture_output=True, text=True,
                              check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    @contextlib.contextmanager
    def broker(self):
        """A broker with the plan's settings and ports, except for the management port."""
        subprocess.run([binary(), "check", self.out / "isthmus.toml"], check=True)
        broker = Broker(self.out / "data")
        broker.command = lambda: [
            "env", "ISTHMUS_DEFAULT_USER=admin", "ISTHMUS_DEFAULT_PASS=admin-password",
            binary(), "serve", "--config", self.out / "isthmus.toml",
            "--set", "listeners.http=127.0.0.1:0"]
        broker.start()
        try:
            yield broker
        finally:
            broker.stop()
