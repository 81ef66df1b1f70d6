"""Tests that masters register in a real ZooKeeper, as verified with kazoo, and that agents detect the leader there.

Usage: zookeeper.py PATH-OF-MESOS FOLDER. Requires Debian's `zookeeper` package.
"""

import http.client
import json
import os
import signal
import subprocess
import sys
import time
import urllib.request

from kazoo.client import KazooClient
from kazoo.exceptions import ConnectionLoss, NoAuthError, NoNodeError, SessionExpiredError

sys.dont_write_bytecode = True
sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "mixed"))
import master as apache
from ports import free_port

MESOS, FOLDER = sys.argv[1:]
SOON = 60
running = []


def start(name, *command):
    log = open(f"{FOLDER}/{name}.log", "ab")
    process = subprocess.Popen(command, stdout=log, stderr=log, start_new_session=True)
    running.append(process)
    return process


def until(what, check):
    """Waits until `check` returns something true, and returns that."""
    end, error = time.monotonic() + SOON, None
    while time.monotonic() < end:
        try:
            if result := check():
                return result
        # The server is paused and restarted, so the test's own session may expire, too.
        except (OSError, http.client.HTTPException, ConnectionLoss, SessionExpiredError) as refused:
            error = refused
        time.sleep(0.02)
    raise SystemExit(f"not within {SOON} s: {what} ({error})")


def state(port):
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/state", timeout=5) as answer:
        return json.load(answer)


def active_agents(port):
    return state(port)["activated_slaves"]


class Server:
    """A ZooKeeper server whose sessions expire within four seconds."""

    def __init__(self):
        self.port = free_port()
        self.config = f"{FOLDER}/zoo.cfg"
        with open(self.config, "w") as config:
            config.write(f"tickTime=200\nmaxSessionTimeout=20000\ndataDir={FOLDER}/zookeeper\nclientPort={self.port}\n"
                         "clientPortAddress=127.0.0.1\nadmin.enableServer=false\n")
        self.start()

    def kill(self):
        os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait(SOON)

    def start(self):
        self.process = start("zookeeper", "/usr/share/zookeeper/bin/zkServer.sh", "start-foreground", self.config)

    def client(self, **options):
        client = KazooClient(hosts=f"127.0.0.1:{self.port}", **options)
        client.start(timeout=SOON)
        return client


def main():
    server = Server()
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

    def master(name, port, *flags):
        return start(name, MESOS, "master", "--ip=127.0.0.1", f"--port={port}", f"--work_dir={FOLDER}/{name}", *flags)

    def agent(name, path):
        port = free_port()
        start(name, MESOS, "agent", "--ip=127.0.0.1", f"--port={port}", f"--work_dir={FOLDER}/{name}",
              "--resources=cpus:1;mem:128", f"--master=zk://{address}{path}")

    # Three masters with ZooKeeper credentials: only the leader creates a znode.
    ports = [free_port() for _ in range(3)]
    group = ",".join(f"127.0.0.1:{port}" for port in ports)
    flags = [f"--masters={group}", f"--zk=zk://us:secret@{address}/a/mesos", "--zk_session_timeout=12secs", "--quorum=2"]
    masters = {port: master(f"master-{port}", port, *flags) for port in ports}
    agent("agent", "/a/mesos")
    leader = until("a leader is announced", lambda: announced("/a/mesos"))[0]
    assert leader["pid"] == f"master@127.0.0.1:{leader['port']}" and leader["version"] == "1.11.0", leader
    until("the agent finds it", lambda: active_agents(leader["port"]) == 1)
    try:
        reader.create("/a/mesos/json.info_0000000000", b"{}")
        raise SystemExit("unauthenticated clients can write to an ACL-protected znode")
    except NoAuthError:
        print("ok: only the account may announce masters")

    # Another master takes over, and a leader znode exists at all times.
    masters.pop(leader["port"]).kill()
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
    until("the master notices that", lambda: b"cannot be announced" in open(f"{FOLDER}/master-{port}.log", "rb").read())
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

    masters[leader["port"]] = master(f"master-{leader['port']}", leader["port"], *flags)
    reader.stop()
    server.kill()
    dead = port
    masters.pop(dead).kill()
    port = until("another master leads without ZooKeeper", lambda: next(filter(leads, masters), None))
    server.start()
    reader = server.client()
    until("the restarted ZooKeeper has only the new leader", lambda: announced_ports() == [port])
    until("the agent follows it", lambda: active_agents(port) == 1)
    print("ok: the leader changes while ZooKeeper is dead")

    # The leader hangs. The only other master has no quorum, so only session expiry can delete the leader's znode.
    hung = port
    masters[hung].send_signal(signal.SIGSTOP)
    until("its session expires", lambda: announced_ports() == [])
    masters[dead] = master(f"master-{dead}", dead, *flags)
    [port] = until("another master is announced", announced_ports)
    children = reader.get_children("/a/mesos")
    masters[hung].send_signal(signal.SIGCONT)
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
    agent("agent-of-apache", "/apache")
    until("the agent finds the lowest number", lambda: theirs[0].agents)
    agent_id = next(iter(theirs[0].agents))
    # Our masters do not interfere with another cluster.
    port = free_port()
    ours = master("ours", port, f"--zk=zk://{address}/apache")
    until("our master says why it is not announced", lambda: b"not in this group" in open(f"{FOLDER}/ours.log", "rb").read())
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
    ours.terminate()
    ours.wait(SOON)
    last = apache.Master(port=port)
    writer = server.client()
    writer.create("/apache/json.info_", json.dumps(last.info()).encode(), ephemeral=True, sequence=True)
    until("the agent moves back", lambda: agent_id in last.agents)
    assert not any(it.node.wrong for it in [*theirs, last]), [it.node.wrong for it in [*theirs, last]]
    print("ok: an agent moves from Apache's masters to ours, and back")

try:
    main()
finally:
    for process in running:
        try:
            os.killpg(process.pid, signal.SIGKILL)
        except ProcessLookupError:
            pass
# Debian's Python 3.11 crashes if a thread starts while it shuts down (gh-108987), and each connection to a node starts one.
sys.stdout.flush()
os._exit(0)
