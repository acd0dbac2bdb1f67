"""Three encrypted nodes and their replica, with TLS, and a mesh peer and MinIO."""

import json
import resource
from contextlib import ExitStack

from anywhere import wait_for_sqs
from cluster import STABLE_LEADER, Cluster
from distant import replica_of, wait_caught_up
from encrypted import key_file, new_key, run
from faults import Shim, SmallDisk
from firehose.objects import settings as firehose_settings
from firehose.programs import KEY, Minio
from members import Member, until
from partition import NODE_NETWORK
from production import production_settings
from querying import Client, sql_settings
from relay import Relay
from wire import connect

from . import jms
from .clients import TLS_LISTENERS, Endpoint

DISK_FREE_MIB = 64
WITHIN_S = 90
# Storage keeps a share of this limit open. With a high one, that cache grows for the whole run.
OPEN_FILES = 1024
# Small sizes make checkpoints, paging and snapshots frequent, and fill the caches early.
STORAGE = {
    "storage.segment_bytes": "2 MiB",
    "storage.checkpoint_after_bytes": "4 MiB",
    "storage.body_cache_bytes": "8 MiB",
    "alarms.disk_free": f"{DISK_FREE_MIB} MiB",
}


def cluster_settings():
    return STORAGE | production_settings() | STABLE_LEADER | sql_settings() | {
        "cluster.log_kept_bytes": "4 MiB",
        "cluster.replica_log_bytes": "8 MiB",
    }


class Deployment(ExitStack):
    """`survivor` and `peer` are not killed while their memory and descriptors are measured."""

    def __init__(self, directory, disk_mib):
        super().__init__()
        self.directory, self.disk_mib = directory, disk_mib
        self.certificates = directory / "certificates"
        self.ca = self.certificates / "ca.pem"
        self.master_keys = {}
        self.disks, self.shims = {}, {}

    def start(self):
        self.cluster = Cluster(self.directory, cluster_settings(), is_proxied=True)
        self.cluster.lay_out()
        self.voters = list(self.cluster.nodes.values())
        self.survivor, *self.victims = self.voters
        for node in self.voters:
            disk = self.directory / f"disk-{node.number}"
            self.disks[node] = self.enter_context(SmallDisk(disk, self.disk_mib))
            node.data_dir = self.disks[node].path / "data"
            self.shims[node] = Shim(node)
            self.shims[node].connect_from(f"{NODE_NETWORK}{node.number}")
        self.callback(self.cluster.close)
        self.replica = self.enter_context(replica_of(self.cluster))
        self.peer = Member(self.directory / "peer", STORAGE)
        self.push(self.peer)
        self.brokers = {f"node-{node.number}": node for node in self.voters}
        self.brokers |= {"replica": self.replica, "peer": self.peer}

        self._start_minio()
        resource.setrlimit(resource.RLIMIT_NOFILE, (OPEN_FILES, OPEN_FILES))
        for node in [*self.voters, self.replica]:
            node.settings |= firehose_settings(self.minio.url)
        for name, broker in self.brokers.items():
            self.master_keys[broker] = new_key()
            path = key_file(self.directory / f"{name}.key", self.master_keys[broker])
            broker.settings["encryption.key_file"] = path
        self._configure_client_tls()
        self._configure_mesh()

        self.peer.start()
        self.cluster.start_nodes()
        self.cluster.wait_whole(WITHIN_S)
        self.cluster.wait_for_guest()
        wait_for_sqs(self.cluster)
        wait_caught_up(self.cluster.leader(), self.replica.start())
        self.endpoint, self.peer_endpoint = Endpoint(*self.voters, ca=self.ca), Endpoint(self.peer)
        return self

    def _start_minio(self):
        self.minio = Minio(self.directory / "minio", self.cluster.ports.take(1)[0])
        self.minio.start()
        self.callback(self.minio.kill)
        self.s3 = connect(self.minio.url, KEY, KEY, "s3")

    def _configure_client_tls(self):
        code, printed = run("certs", "dev", "--out", self.certificates)
        assert code == 0, printed
        self.trust_store = jms.trust_store(self.ca)
        for node in [*self.voters, self.replica]:
            node.settings |= {"tls.certificate": self.certificates / "server.pem",
                              "tls.key": self.certificates / "server.key", "listeners.https": "off"}
            # Clients keep their addresses while a node is down.
            for listener in TLS_LISTENERS.values():
                node.settings[f"listeners.{listener}"] = f"127.0.0.1:{self.cluster.ports.take(1)[0]}"

    def start_jvm(self, name):
        """Its URL also lists the replica, which serves clients only after the switchover."""
        ports = [node.ports["anys"] for node in [*self.voters, self.replica]]
        jvm = jms.Jvm(self.directory / f"{name}.log", ports, self.trust_store)
        self.callback(jvm.kill)
        return jvm

    def _configure_mesh(self):
        """All traffic between the two sites passes through `relays`, that of bridges too."""
        nodes = [*self.voters, self.replica]
        ports = [self.peer.fixed_ports["amqp"], *(node.amqp_port for node in nodes)]
        self.relays = [self.enter_context(Relay(port, 0.01)) for port in ports]
        self.peer_uri, *uris = (self.peer.uri(relay.port) for relay in self.relays)
        mesh = {
            "mesh.members": f'{{ east = {json.dumps(uris)}, west = ["{self.peer_uri}"] }}',
            "mesh.queues": r"^shared\.",
            "mesh.exchanges": r"^amq\.topic$",
        }
        self.peer.settings |= mesh | {"mesh.name": "west"}
        for node in nodes:
            node.settings |= mesh | {"mesh.name": "east"}

    def management(self):
        return Client(self.cluster.leader(WITHIN_S))

    def lead(self, node):
        self.cluster.wait_whole(WITHIN_S)
        # A transfer is refused for a while after the node's fault has ended.
        until(lambda: self.cluster.leader(WITHIN_S).cli("transfer", node.number),
              lambda _: self.cluster.leads(node), WITHIN_S)
        self.cluster.wait_whole(WITHIN_S)
        return node

    def restart(self, *brokers):
        """Starts brokers that have ended, and keeps the logs of their previous processes."""
        self.save_logs(brokers)
        for broker in brokers:
            broker.begin_start()
        for broker in brokers:
            broker.end_start(WITHIN_S)

    def save_logs(self, brokers):
        for name, broker in self.brokers.items():
            if broker in brokers:
                with (self.directory / f"{name}.log").open("a") as log:
                    log.write(broker.log())
