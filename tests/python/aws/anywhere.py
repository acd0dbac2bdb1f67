"""A client of a cluster that goes on with another node when one is gone."""

import itertools
import threading
import time
from typing import Any

from botocore.exceptions import BotoCoreError, ClientError

from cluster import Cluster
from helpers import eventually
from test_mqtt import api
from wire import connect

# Receipt handles of one leader are valid at the next only where the nodes share a secret.
SHARED_SECRET = {"cluster.token": "0123456789abcdef"}

# boto3's default session is not safe for threads; the clients that it makes are.
CONNECTING = threading.Lock()


def wait_for_sqs(cluster: Cluster) -> None:
    """A new cluster serves SQS once its nodes have agreed on a format. The key ring comes next."""
    eventually(lambda: api(cluster.leader(), "GET", "keys")[1]["keys"], 30)


class Anywhere:
    """Called with an operation and its parameters; repeats the request until a node answers it."""

    def __init__(self, cluster: Cluster, first: int = 0, service: str = "sqs") -> None:
        self.service = service
        self.nodes = itertools.islice(itertools.cycle(cluster.nodes.values()), first, None)
        self.client: Any = None

    def __call__(self, operation: str, **parameters: Any) -> Any:
        deadline = time.monotonic() + 60
        while True:
            try:
                return getattr(self._connected(), operation)(**parameters)
            except BotoCoreError:
                pass
            except ClientError as error:
                if error.response["ResponseMetadata"]["HTTPStatusCode"] < 500:
                    raise
            assert time.monotonic() < deadline, f"{operation} was not answered"
            self.client = None
            time.sleep(0.02)

    def _connected(self) -> Any:
        while self.client is None:
            if port := next(self.nodes).ports.get("aws"):
                with CONNECTING:
                    url = f"http://127.0.0.1:{port}"
                    self.client = connect(url, service=self.service, read_timeout=15)
        return self.client
