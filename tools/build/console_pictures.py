"""Takes the screenshots of the manual: of `isthmus demo`, a mesh and a migration."""

import os
import signal
import subprocess
import tempfile
import time
from pathlib import Path

from broker import Broker, binary
from members import Member, Mesh

ROOT = Path(__file__).resolve().parents[2]

# The charts need some history.
WARM_UP_S = 150
# Rates need less.
MESH_WARM_UP_S = 15


def screenshots(address: str, scenario: str) -> list[str | Path]:
    """The command that takes the screenshots of a scenario."""
    script = ROOT / "tests" / "clients" / "node" / "browser" / "pictures.js"
    return ["node", script, address, ROOT / "docs" / "images", scenario]


def of_demo() -> None:
    with tempfile.TemporaryDirectory() as directory, Broker(Path(directory) / "data") as broker:
        address = f"http://127.0.0.1:{broker.ports['http']}/"
        environment = os.environ | {"ISTHMUS_URL": address}
        subprocess.run([binary(), "cluster-name", "update", "demo"], env=environment, check=True)
        with subprocess.Popen([binary(), "demo", "--faults"], env=environment) as demo:
            try:
                time.sleep(WARM_UP_S)
                subprocess.run(screenshots(address, "demo"), check=True)
            finally:
                demo.send_signal(signal.SIGINT)


def of_mesh() -> None:
    """A triangle with traffic, in which one member is down."""
    names = ["east", "south", "west"]
    with (
        tempfile.TemporaryDirectory() as directory,
        Mesh(Path(directory), names, exchanges=r"^amq\.topic$", queues=r"^orders\.") as mesh,
    ):
        east, south, west = mesh
        east.declare("orders.new")
        for member in mesh:
            member.declare("prices", x_max_length=1_000)
            member.bind("prices", "amq.topic", "prices.#")
        east.wait_bound("amq.topic", *["prices.#"] * len(names))
        mesh.wait_links(queue="orders.new")
        south.kill()

        def publish() -> None:
            east.publish("prices.eur", [b"1.08"] * 30, exchange="amq.topic")
            west.publish("prices.usd", [b"0.93"] * 70, exchange="amq.topic")
            time.sleep(0.5)

        ready_at = time.monotonic() + MESH_WARM_UP_S
        while time.monotonic() < ready_at:
            publish()
        command = screenshots(f"http://127.0.0.1:{east.ports['http']}/", "mesh")
        with subprocess.Popen(command) as browser:
            while browser.poll() is None:
                publish()
        if browser.returncode != 0:
            raise subprocess.CalledProcessError(browser.returncode, command)


def of_migration() -> None:
    """The check of a cutover that is ready."""
    backlogs = {"emails": 900, "invoices": 0, "orders": 12_480, "orders.dlq": 2_150}
    with (
        tempfile.TemporaryDirectory() as directory,
        Member(Path(directory) / "old") as old,
        Member(Path(directory) / "new") as new,
    ):
        for queue, count in backlogs.items():
            old.declare(queue)
            old.publish(queue, [b"{}"] * count)
        management = f"http://guest:guest@127.0.0.1:{old.ports['http']}"
        new.api("POST", "migration", {"from": [old.uri()], "management": management})
        address = f"http://127.0.0.1:{new.ports['http']}/"
        subprocess.run(screenshots(address, "migration"), check=True)


if __name__ == "__main__":
    of_demo()
    of_mesh()
    of_migration()
