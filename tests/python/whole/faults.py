"""The faults. Each one asserts that it has had its effect, and then repairs what it broke."""

import random
import shutil
import signal
import time

from at_rest import nodes_of, rotate
from cluster import words
from distant import seen_by
from encrypted import key_file, new_key
from members import until
from querying import Client
from sql_workers import local_jobs, send_signal

from . import disks
from .backups import Backup
from .deployment import DISK_FREE_MIB, WITHIN_S
from .windows import QUERY


class Faults:
    def __init__(self, deployment, workload, seed):
        self.deployment, self.workload = deployment, workload
        self.cluster, self.replica = deployment.cluster, deployment.replica
        self.random = random.Random(seed)
        # The first and the latest.
        self.backups = []
        self.kinds = [
            self.kill_leader, self.kill_majority, self.kill_replica, self.kill_sql_job,
            self.kill_minio, self.replace_disk, self.freeze_leader, self.isolate_leader,
            self.partition_one_way, self.partition_replica, self.partition_mesh,
            self.fill_leader_disk, self.exhaust_standby_disk, self.rotate_data_keys,
            self.rotate_master_keys, self.back_up,
        ]

    def shuffled(self):
        return self.random.sample(self.kinds, len(self.kinds))

    def _linger(self, shortest_s=1, longest_s=4):
        time.sleep(self.random.uniform(shortest_s, longest_s))

    def _lead_one_of(self, nodes):
        leader = self.deployment.lead(self.random.choice(nodes))
        # The fault must find the leader's clients and services at work.
        self.workload.wait_for_progress(WITHIN_S)
        self._linger(0, 1)
        return leader

    def _wait_for_successor(self, leader):
        self.cluster.leader(WITHIN_S, [node for node in self.deployment.voters if node is not leader])

    def _kill(self, *brokers):
        for broker in brokers:
            broker.process.kill()
        for broker in brokers:
            assert broker.end_stop() == -signal.SIGKILL, broker.log()

    def kill_leader(self):
        leader = self._lead_one_of(self.deployment.victims)
        self._kill(leader)
        self._wait_for_successor(leader)
        self._linger()
        self.deployment.restart(leader)

    def kill_majority(self):
        self._lead_one_of(self.deployment.voters)
        self._kill(*self.deployment.victims)
        until(lambda: not self.cluster.leads(self.deployment.survivor))
        self._linger(1, 7)
        self.deployment.restart(*self.deployment.victims)

    def kill_everything(self):
        """Not one of `kinds`, because it ends the processes that are measured."""
        self._kill(*self.deployment.brokers.values())
        self.deployment.restart(*self.deployment.brokers.values())

    def kill_replica(self):
        self._kill(self.replica)
        self._linger()
        self.deployment.restart(self.replica)

    def kill_sql_job(self):
        management = self.deployment.management()
        restarts = management.wait_state(QUERY, "running", may_fail=True)["restarts"]
        send_signal(until(lambda: local_jobs(management)), signal.SIGKILL)
        management.wait(QUERY, lambda query: query["restarts"] > restarts, may_fail=True)

    def kill_minio(self):
        def failed_attempts():
            shown = self.deployment.management().api("GET", "delivery-streams/%2F/logs")
            return shown["counts"]["failed_attempts"]

        before = failed_attempts()
        self.deployment.minio.kill()
        until(failed_attempts, lambda count: count > before, WITHIN_S)
        self.deployment.minio.start()

    def replace_disk(self):
        node = self.random.choice(self.deployment.victims)
        member = node.status()["member"]
        self._kill(node)
        node.wipe()
        self.deployment.restart(node)
        self.cluster.wait_whole(WITHIN_S, voters=3)
        assert node.status()["member"] != member

    def freeze_leader(self):
        leader = self._lead_one_of(self.deployment.voters)
        leader.pause()
        self._wait_for_successor(leader)
        self._linger()
        leader.resume()

    def isolate_leader(self):
        leader = self._lead_one_of(self.deployment.voters)
        self.cluster.divide([leader.number], set(self.cluster.nodes) - {leader.number})
        self._wait_for_successor(leader)
        until(lambda: not self.cluster.leads(leader))
        self._linger()
        self._heal_cluster()

    def partition_one_way(self):
        """The leader still reaches the other nodes, but hears nothing from them."""
        leader = self.cluster.leader()
        self.cluster.cut(*((number, leader.number) for number in self.cluster.nodes
                           if number != leader.number))
        until(lambda: not self.cluster.leads(leader))
        self._linger(3, 6)
        self._heal_cluster()

    def _heal_cluster(self):
        # `Cluster.heal` would also restart a node that has crashed, and hide the crash.
        for proxy in self.cluster.proxies.values():
            proxy.heal()

    def partition_replica(self):
        self.replica.link.partition()
        until(lambda: seen_by(self.cluster.leader(), self.replica),
              lambda seen: (seen.get("silent_ms") or 0) > 3000 and seen["lag"] > 0)
        self._linger()
        self._heal_relays([self.replica.link])

    def partition_mesh(self):
        tallies = [self.workload.tally(name) for name in
                   ("mesh topic", "mesh queue", "bridge to the peer", "bridge from the peer")]
        for relay in self.deployment.relays:
            relay.partition()
        until(lambda: all(len(tally.missing(tally.due())) > 50 for tally in tallies),
              within_s=WITHIN_S)
        self._linger()
        self._heal_relays(self.deployment.relays)

    def _heal_relays(self, relays):
        for relay in relays:
            # What was in flight is lost.
            relay.reset()
            relay.heal()

    def fill_leader_disk(self):
        """Below the alarm's limit: publishers are blocked, and the node keeps running."""
        leader, flow = self.cluster.leader(), self.workload.tally("queue").flow
        with disks.filled(leader.data_dir.parent, DISK_FREE_MIB // 2 * disks.MIB):
            until(lambda: "disk" in leader.api("/health/ready")["alarms"])
            time.sleep(1)
            confirmed = len(flow.confirmed)
            self._linger(3, 5)
            # One publish may have been in flight.
            assert len(flow.confirmed) <= confirmed + 1, "the disk alarm did not block a publisher"

    def exhaust_standby_disk(self):
        """No byte is left: a write fails, which must end the process."""
        leader = self.cluster.leader()
        node = self.random.choice([node for node in self.deployment.victims if node is not leader])
        with disks.filled(node.data_dir.parent) as fill:
            # Its preallocated log segments last for a minute or two.
            until(lambda: fill() or not node.is_running, within_s=4 * WITHIN_S)
            assert node.end_stop() != 0
            words(node, "No space left on device")
        self.deployment.restart(node)

    def _rotate(self, kind, field):
        def keys(broker):
            return {node["node"]: [key[field] for key in node["keys"]]
                    for node in nodes_of(broker) if node["state"] == "encrypted"}

        for broker, count in (self.cluster.leader(), 4), (self.deployment.peer, 1):
            old = until(lambda broker=broker: keys(broker), lambda now, count=count: len(now) == count)
            rotate(broker, kind)
            until(lambda broker=broker: keys(broker),
                  lambda new, old=old: new.keys() == old.keys() and all(
                      set(new[node]).isdisjoint(old[node]) for node in old),
                  2 * WITHIN_S)

    def rotate_data_keys(self):
        self._rotate("data", "id")

    def rotate_master_keys(self):
        keys = self.deployment.master_keys
        for broker, old in keys.items():
            keys[broker] = new_key()
            key_file(broker.settings["encryption.key_file"], keys[broker], old)
        self._rotate("master", "master_key")
        # The next start proves that nothing needs the old key.
        for broker, key in keys.items():
            key_file(broker.settings["encryption.key_file"], key)

    def back_up(self):
        # The restore needs a closed window to check.
        until(lambda: Client(self.cluster.leader()).length(QUERY), within_s=WITHIN_S)
        for replaced in self.backups[1:]:
            shutil.rmtree(replaced.directory)
        del self.backups[1:]
        directory = self.deployment.directory / f"backup-{len(self.backups)}"
        self.backups.append(Backup(self.deployment, self.workload, directory))
