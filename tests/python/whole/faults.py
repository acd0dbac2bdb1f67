"""The faults. Each one asserts that it has had its effect, and then repairs what it broke."""

import random
import shutil
import signal
import time
import urllib.error

from at_rest import nodes_of, rotate
from broker import Broker
from cluster import words
from distant import seen_by
from encrypted import key_file, new_key, run
from faults import flip_bit
from members import until
from querying import Client
from sql_workers import local_jobs, send_signal

from .backups import Backup
from .deployment import WITHIN_S
from .windows import QUERY

CLOCK_STEP_S = 30 * 24 * 3600


def is_ready(node):
    try:
        return node.get("/health/ready")[0] == 200
    except urllib.error.HTTPError:
        return False


def last_written(directory, pattern):
    """When the newest such file was written; 0 if there is none, or one was just removed."""
    try:
        return max((file.stat().st_mtime for file in directory.glob(pattern)), default=0)
    except FileNotFoundError:
        return 0


class Faults:
    def __init__(self, deployment, workload, seed, selected=()):
        self.deployment, self.workload = deployment, workload
        self.cluster, self.replica = deployment.cluster, deployment.replica
        self.random = random.Random(seed)
        # The first and the latest.
        self.backups = []
        half_broken = [
            self.step_clock_ahead, self.step_clock_back, self.hang_leader_disk,
            self.slow_leader_disk, self.fill_leader_disk, self.fill_majority_disks,
            self.restart_on_full_disk, self.rot_pages, self.rot_checkpoint,
            self.partition_partially, self.remove_needed_member, self.start_duplicate_node,
        ]
        self.kinds = [
            self.kill_leader, self.kill_majority, self.kill_replica, self.kill_sql_job,
            self.kill_minio, self.replace_disk, self.freeze_leader, self.isolate_leader,
            self.partition_one_way, self.partition_replica, self.partition_mesh,
            self.rotate_data_keys, self.rotate_master_keys, self.back_up, *half_broken,
        ]
        if selected:
            named = {kind.__name__: [kind] for kind in self.kinds} | {"half_broken": half_broken}
            assert named.keys() >= set(selected), f"ISTHMUS_FAULTS: choose from {list(named)}"
            self.kinds = list(dict.fromkeys(kind for name in selected for kind in named[name]))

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

    def partition_partially(self):
        """The leader and one standby lose each other, and both still reach the third node."""
        leader = self._lead_one_of(self.deployment.voters)
        standby = self.random.choice(self._others(leader))
        self.cluster.cut((leader.number, standby.number), (standby.number, leader.number))
        until(lambda: not is_ready(standby), within_s=WITHIN_S)
        self._wait_for_confirms()
        self._linger()
        self._heal_cluster()

    def _others(self, node):
        return [other for other in self.deployment.voters if other is not node]

    def _wait_for_confirms(self):
        """The cluster serves although the fault is still there."""
        flow = self.workload.tally("queue").flow
        before = len(flow.confirmed)
        until(lambda: len(flow.confirmed), lambda count: count > before + 5, WITHIN_S)

    def _step_clock(self, offset_s):
        leader = self._lead_one_of(self.deployment.voters)
        self.deployment.shims[leader].set_clock(offset_s)
        self._replace_and_heal(leader)

    def step_clock_ahead(self):
        self._step_clock(CLOCK_STEP_S)

    def step_clock_back(self):
        self._step_clock(-CLOCK_STEP_S)

    def hang_leader_disk(self):
        leader = self._lead_one_of(self.deployment.voters)
        self.deployment.shims[leader].hang()
        self._replace_and_heal(leader)

    def slow_leader_disk(self):
        leader = self._lead_one_of(self.deployment.voters)
        self.deployment.shims[leader].delay(3)
        self._replace_and_heal(leader)

    def _replace_and_heal(self, leader):
        self._wait_for_successor(leader)
        self._wait_for_confirms()
        self._linger()
        self.deployment.shims[leader].heal()

    def fill_leader_disk(self):
        """No byte is left: another node takes over, and the full one keeps running."""
        leader = self._lead_one_of(self.deployment.voters)
        with self.deployment.disks[leader].filled():
            self._wait_for_successor(leader)
            self._wait_for_confirms()
            self._linger(3, 5)

    def fill_majority_disks(self):
        """Publishers are blocked, and all nodes keep running."""
        leader, flow = self.cluster.leader(), self.workload.tally("queue").flow
        first, second = (self.deployment.disks[node] for node in self._others(leader))
        with first.filled(), second.filled():
            until(lambda: "disk" in leader.api("/health/live")["alarms"])
            time.sleep(1)
            confirmed = len(flow.confirmed)
            self._linger(3, 5)
            # One publish may have been in flight.
            assert len(flow.confirmed) <= confirmed + 1, "the disk alarm did not block a publisher"

    def restart_on_full_disk(self):
        node = self.random.choice(self.deployment.victims)
        self._kill(node)
        with self.deployment.disks[node].filled():
            self.deployment.restart(node)
            words(node, "the disk is full")
            self._wait_for_confirms()
            self._linger()

    def rot_pages(self):
        self._rot("pages-*.pag")

    def rot_checkpoint(self):
        self._rot("checkpoint-*.ckp")

    def _rot(self, pattern):
        """The node repairs itself, and stays the same member."""
        node = self.random.choice(self.deployment.victims)
        member = node.status()["member"]

        def verify():
            assert node.stop() == 0, node.log()
            key = node.settings["encryption.key_file"]
            return run("storage", "verify", node.data_dir, "--key-file", key)

        def has_checkpointed_files():
            written = [last_written(node.data_dir, each) for each in (pattern, "checkpoint-*.ckp")]
            return 0 < written[0] <= written[1]

        until(has_checkpointed_files, within_s=4 * WITHIN_S)
        assert node.stop() == 0, node.log()
        for file in node.data_dir.glob(pattern):
            flip_bit(file)
        code, printed = verify()
        assert code == 1, printed
        self.deployment.restart(node)
        # Leadership is transferred only to a repaired node.
        self._lead_one_of([node])
        assert node.status()["member"] == member
        code, printed = verify()
        assert code == 0, printed
        self.deployment.restart(node)

    def remove_needed_member(self):
        """With one node down, the removal of another would lose the majority."""
        leader = self._lead_one_of([self.deployment.survivor])
        down, needed = self.random.sample(self.deployment.victims, 2)
        self._kill(down)
        code, printed = leader.cli("remove", needed.number)
        assert code != 0 and "lose its majority" in printed, printed
        self._wait_for_confirms()
        self.deployment.restart(down)

    def start_duplicate_node(self):
        """An empty node with the number of a running member must not evict it."""
        node = self.random.choice(self.deployment.voters)
        member = node.status()["member"]
        settings = {key: value for key, value in node.settings.items()
                    if not key.startswith("listeners.")}
        address = f"127.0.0.1:{self.cluster.ports.take(1)[0]}"
        nodes = settings["cluster.nodes"].replace(self.cluster.peer_address(node.number), address)
        settings |= {"cluster.listen": address, "cluster.nodes": nodes}
        duplicate = Broker(self.deployment.directory / "duplicate", settings)
        duplicate.begin_start()
        try:
            words(self.cluster.leader(), f"node {node.number} is already running", within_s=WITHIN_S)
            self._linger()
        finally:
            duplicate.kill()
            shutil.rmtree(duplicate.data_dir)
        assert member in [each["member"] for each in self.cluster.leader().status()["members"]]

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
