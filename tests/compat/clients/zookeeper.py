"""Tests that masters register in a real ZooKeeper, as verified with kazoo, and that agents detect the leader there.

Usage: zookeeper.py PATH-OF-MESOS. Requires Debian's `zookeeper` package.
"""

import functools
import json
import os
import signal
import subprocess
import sys
import urllib.request

from kazoo.client import KazooClient
from kazoo.exceptions import ConnectionLoss, NoAuthError, NoNodeError, SessionExpiredError

sys.dont_write_bytecode = True
sys.path.append(os.path.join(os.path.dirname(os.path.abspath(__file__)), "../../testkit/scripts"))
sys.path.append(os.path.join(os.path.dirname(os.path.abspath(__file__)), "../mixed"))
import master as apache
from cluster import SOON, Cluster, until

MESOS = sys.argv[1]
# The fourth machine is for the migration, and its master is on its own.
cluster = Cluster(MESOS, "--open", "--masters=4")
# The server is paused and restarted, so the test's own session may expire, too.
until = functools.partial(until, ignoring=(ConnectionLoss, SessionExpiredError))


def state(port):
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/state", timeout=5) as answer:
        return json.load(answer)


def active_agents(port):
    return state(port)["activated_slaves"]


class Server:
    """A ZooKeeper server whose sessions expire within four seconds."""

    def __init__(self):
        self.port = cluster.ask("port")
        self.config = f"{cluster.dir}/zoo.cfg"
        with open(self.config, "w") as config:
            config.write(f"tickTime=200\nmaxSessionTimeout=20000\ndataDir={cluster.dir}/zookeeper\nclientPort={self.port}\n"
                         "clientPortAddress=127.0.0.1\nadmin.enableServer=false\n")
        self.start()

    def kill(self):
        os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait(SOON)

    def start(self):
        self.process = subprocess.Popen(["/usr/share/zookeeper/bin/zkServer.sh", "start-foreground", self.config],
                                        stdout=subprocess.DEVNULL, start_new_session=True)

    def client(self, **options):
        client = KazooClient(hosts=f"127.0.0.1:{self.port}", **options)
        client.start(timeout=SOON)
        return client


def main(server):
    address = f"127.0.0.1:{server.port}"
    reader = server.client()

    def announced(path):
        """Returns the masters registered under a znode, ordered by sequence number."""
        while reader.exists(path):
            names = sorted(name for name in reader.get_children(path) if name.startswith("json.info_"))
            try:
                return [json.loads(reader.get(f"{path}/{name}")[0]) for name in names]
            except NoNodeError:
                pass  # The znode was deleted between the two requests.
        return []

    # Three masters with ZooKeeper credentials: only the leader creates a znode.
    machine_of = {cluster.port("master", n): n for n in range(3)}
    group = ",".join(f"127.0.0.1:{port}" for port in machine_of)
    flags = [f"--masters={group}", f"--zk=zk://us:secret@{address}/a/mesos", "--zk_session_timeout=12secs", "--quorum=2"]
    for n in range(3):
        cluster.start("master", n, *flags)
    cluster.start("agent", 0, f"--master=zk://{address}/a/mesos")
    leader = until("a leader is announced", lambda: announced("/a/mesos"))[0]
    assert leader["pid"] == f"master@127.0.0.1:{leader['port']}" and leader["version"] == "1.11.0", leader
    until("the agent finds it", lambda: active_agents(leader["port"]) == 1)
    try:
        reader.create("/a/mesos/json.info_0000000000", b"{}")
        raise SystemExit("unauthenticated clients can write to an ACL-protected znode")
    except NoAuthError:
        print("ok: only the account may announce masters")

    # Another master takes over, and a leader znode exists at all times.
    cluster.stop("master", machine_of[leader["port"]])
    history = []

    def replaced():
        history.append([it["port"] for it in announced("/a/mesos")])
        return len(history[-1]) == 1 and history[-1][0] != leader["port"]

    until("another master is announced, alone", replaced)
    port = history[-1][0]
    assert all(history), history
    until("the agent follows it", lambda: active_agents(port) == 1)
    done = subprocess.run([MESOS, "execute", f"--master=zk://{address}/a/mesos", "--name=a", "--command=true"],
                          timeout=SOON, capture_output=True)
    assert done.returncode == 0, done
    print("ok: a new leader takes the place of the old one")

    # The cluster keeps running without ZooKeeper.
    os.killpg(server.process.pid, signal.SIGSTOP)
    until("the master notices that", lambda: "cannot be announced" in cluster.log("master", machine_of[port]))
    assert active_agents(port) == 1
    os.killpg(server.process.pid, signal.SIGCONT)
    until("it is announced again", lambda: [it["port"] for it in announced("/a/mesos")] == [port])
    print("ok: a cluster does not need its ZooKeeper")

    # The leader changes while ZooKeeper is down. ZooKeeper restarts with the old leader's znode.
    def leads(port):
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics/snapshot", timeout=5) as answer:
            return json.load(answer).get("master/elected") == 1

    def announced_ports():
        return [it["port"] for it in announced("/a/mesos")]

    cluster.start("master", machine_of[leader["port"]], *flags)
    reader.stop()
    server.kill()
    dead = port
    cluster.stop("master", machine_of[dead])
    port = until("another master leads without ZooKeeper", lambda: next(filter(leads, set(machine_of) - {dead}), None))
    server.start()
    reader = server.client()
    until("the restarted ZooKeeper has only the new leader", lambda: announced_ports() == [port])
    until("the agent follows it", lambda: active_agents(port) == 1)
    print("ok: the leader changes while ZooKeeper is dead")

    # The leader hangs. The only other master has no quorum, so only session expiry can delete the leader's znode.
    hung = port
    cluster.ask("signal", "master", machine_of[hung], "STOP")
    until("its session expires", lambda: announced_ports() == [])
    cluster.start("master", machine_of[dead], *flags)
    [port] = until("another master is announced", announced_ports)
    children = reader.get_children("/a/mesos")
    cluster.ask("signal", "master", machine_of[hung], "CONT")
    until("the old leader sends clients to the new one", lambda: state(hung)["pid"] == f"master@127.0.0.1:{port}")
    until("the agent follows it", lambda: active_agents(port) == 1)
    assert port != hung and reader.get_children("/a/mesos") == children, (hung, port, children)
    print("ok: a leader whose session has expired leaves its successor alone")

    # Migrates an Apache Mesos cluster to our masters, then rolls back. The agent follows the leader, and keeps its ID.
    writer = server.client()
    writer.create("/apache/log_replicas/0000000001", makepath=True)
    theirs = [apache.Master() for _ in range(2)]
    for it in theirs:
        writer.create("/apache/json.info_", json.dumps(it.info()).encode(), ephemeral=True, sequence=True)
    cluster.start("agent", 3, f"--master=zk://{address}/apache")
    until("the agent finds the lowest number", lambda: theirs[0].agents)
    agent_id = next(iter(theirs[0].agents))
    # Our masters do not interfere with another cluster.
    port = cluster.port("master", 3)
    cluster.start("master", 3, "--masters=", f"--zk=zk://{address}/apache")
    until("our master says why it is not announced", lambda: "not in this group" in cluster.log("master", 3))
    assert [it["port"] for it in announced("/apache")] == [it.node.port for it in theirs]
    print("ok: an announced master of another cluster is found, and left alone")
    writer.stop()
    for it in theirs:
        it.node.kill()
    until("our master is announced", lambda: [it["port"] for it in announced("/apache")] == [port])
    info = announced("/apache")[0]
    assert info["ip"] == 16777343 and info["address"]["ip"] == "127.0.0.1", info
    assert {"type": "AGENT_UPDATE"} in info["capabilities"], info
    until("the agent moves to it", lambda: [it["id"] for it in state(port)["slaves"] if it["active"]] == [agent_id])
    cluster.stop("master", 3, "TERM")
    last = apache.Master(port=port)
    writer = server.client()
    writer.create("/apache/json.info_", json.dumps(last.info()).encode(), ephemeral=True, sequence=True)
    until("the agent moves back", lambda: agent_id in last.agents)
    assert not any(it.node.wrong for it in [*theirs, last]), [it.node.wrong for it in [*theirs, last]]
    print("ok: an agent moves from Apache's masters to ours, and back")


with cluster:
    server = Server()
    try:
        main(server)
    finally:
        server.kill()
# Debian's Python 3.11 crashes if a thread starts while it shuts down (gh-108987), and each connection to a node starts one.
sys.stdout.flush()
os._exit(0)
