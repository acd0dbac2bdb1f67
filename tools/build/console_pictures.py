"""Takes the screenshots of the manual, of a broker that `isthmus demo` fills."""

import os
import signal
import subprocess
import tempfile
import time
from pathlib import Path

from broker import Broker, binary

ROOT = Path(__file__).resolve().parents[2]

# The charts need some history.
WARM_UP_S = 150


def main() -> None:
    with tempfile.TemporaryDirectory() as directory, Broker(Path(directory) / "data") as broker:
        address = f"http://127.0.0.1:{broker.ports['http']}/"
        environment = os.environ | {"ISTHMUS_URL": address}
        subprocess.run([binary(), "cluster-name", "demo"], env=environment, check=True)
        with subprocess.Popen([binary(), "demo", "--faults"], env=environment) as demo:
            try:
                time.sleep(WARM_UP_S)
                script = ROOT / "tests" / "clients" / "node" / "browser" / "pictures.js"
                subprocess.run(["node", script, address, ROOT / "docs" / "images"], check=True)
            finally:
                demo.send_signal(signal.SIGINT)


if __name__ == "__main__":
    main()
