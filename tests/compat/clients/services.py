"""Tests deployments with marathon-python while the master with the service scheduler is killed and restarted.

Usage: services.py PATH-OF-MESOS
"""

import collections.abc
import json
import os
import subprocess
import sys
import threading
import urllib.error
import urllib.request

# The client uses this alias, which Python 3.10 removed.
collections.Iterable = collections.abc.Iterable

import dns.resolver
from marathon import MarathonClient
from marathon.exceptions import MarathonHttpError, NotFoundError
from marathon.models import MarathonApp, MarathonHealthCheck
from marathon.models.app import MarathonUpgradeStrategy
from marathon.models.group import MarathonGroup

sys.dont_write_bytecode = True
sys.path.append(os.path.join(os.path.dirname(os.path.abspath(__file__)), "../../testkit/scripts"))
from cluster import Cluster, until

cluster = Cluster(sys.argv[1], "--open")
MASTER, PORT, DNS_PORT = cluster.address, cluster.port("services"), cluster.ask("port")


def start_master():
    cluster.start("master", 0, "--services", f"--dns_port={DNS_PORT}")
    until("the scheduler answers", lambda: urllib.request.urlopen(f"http://127.0.0.1:{PORT}/v2/deployments").status == 200)


def call(method, path, body=None):
    """Sends a request that the client does not support. Returns the HTTP status and the JSON body."""
    request = urllib.request.Request(f"http://127.0.0.1:{PORT}{path}", body and json.dumps(body).encode(), method=method)
    try:
        with urllib.request.urlopen(request) as answer:
            return answer.status, json.loads(answer.read() or "null")
    except urllib.error.HTTPError as refused:
        return refused.code, json.loads(refused.read() or "null")


def refusals():
    """An invalid request is rejected atomically, with the status and the field that clients look for."""
    good = {"id": "/good", "cmd": "true", "cpus": 0.1, "mem": 32, "instances": 0}
    assert call("POST", "/v2/apps", good)[0] == 201
    until("it is there", lambda: not call("GET", "/v2/deployments")[1])
    state = lambda: [call("GET", path)[1] for path in ("/v2/apps", "/v2/groups", "/v2/pods", "/v2/deployments")]
    before = state()
    bad = {**good, "id": "/bad", "cpus": -1}
    circle = [{**good, "id": "/a", "dependencies": ["/b"]}, {**good, "id": "/b", "dependencies": ["/a"]}]
    for method, path, body, status, field in [
        ("POST", "/v2/apps", {**bad}, 422, "/cpus"),
        ("POST", "/v2/apps", {**bad, "cpus": "many"}, 400, "/cpus"),
        ("POST", "/v2/apps", good, 409, None),
        ("POST", "/v2/apps", {**good, "id": "/bad", "role": "other"}, 422, "/role"),
        ("PUT", "/v2/apps/good", {"cpus": 0}, 422, "/cpus"),
        ("PUT", "/v2/apps/good", {"version": "2015-09-25T15:13:48.343Z"}, 404, None),
        ("PATCH", "/v2/apps/none", {"cpus": 1}, 404, None),
        ("PUT", "/v2/apps", [{**good, "cpus": 2}, bad], 422, "/1/cpus"),
        ("PUT", "/v2/apps", circle, 422, "/dependencies"),
        ("PUT", "/v2/groups", {"apps": [{**good, "cpus": 2}], "groups": [{"id": "/x", "apps": [{**bad, "id": "bad"}]}]}, 422, "/groups/0/apps/0/cpus"),
        ("PUT", "/v2/groups", {"apps": "none"}, 400, "/apps"),
        ("PUT", "/v2/groups/none", {"version": "2015-09-25T15:13:48.343Z"}, 404, None),
        ("PATCH", "/v2/groups/none", {"enforceRole": True}, 404, None),
        ("POST", "/v2/pods", {"id": "/bad", "containers": []}, 422, None),
        ("PUT", "/v2/pods/none", {"id": "/none"}, 422, None),
        ("POST", "/v2/tasks/delete", {"ids": ["none"]}, 400, None),
        ("POST", "/v2/apps/none/restart", None, 404, None),
        ("DELETE", "/v2/apps/none", None, 404, None),
        ("DELETE", "/v2/deployments/none", None, 404, None),
        ("DELETE", "/v2/queue/none/delay", None, 404, None),
        ("GET", "/v2/events", None, 405, None),
    ]:
        refused, answer = call(method, path, body)
        fields = [it["path"] for it in answer.get("details", [])]
        assert refused == status and answer["message"] and fields == ([field] if field else []), (method, path, body, refused, answer)
        assert state() == before, (method, path, body)
    assert call("DELETE", "/v2/apps/good")[0] == 200
    until("it is gone", lambda: call("GET", "/v2/apps/good")[0] == 404)
    print("ok: what is wrong is refused, and changes nothing")


def volumes():
    """Persistent volumes outlive the tasks of their app."""
    volume = {"containerPath": "data", "mode": "RW", "persistent": {"size": 10}}
    app = {"id": "/db", "cmd": "echo start >> data/log; cp data/log .; exec python3 -m http.server $PORT0", "cpus": 0.1, "mem": 32,
           "container": {"type": "MESOS", "volumes": [volume]}, "backoffSeconds": 0}
    assert call("POST", "/v2/apps", app)[0] == 201
    def log():
        task = [it for it in call("GET", "/v2/apps/db/tasks")[1]["tasks"] if it["state"] == "TASK_RUNNING"][0]
        return urllib.request.urlopen(f"http://{task['host']}:{task['ports'][0]}/log").read().split()
    has = lambda n: len(log()) == n
    until("it has started once", lambda: has(1))
    call("DELETE", "/v2/apps/db/tasks")
    until("its next task has the same data", lambda: has(2))
    call("DELETE", "/v2/apps/db/tasks?wipe=true")
    until("its data is deleted", lambda: has(1))
    assert call("DELETE", "/v2/apps/db")[0] == 200
    reserved = lambda: [it for it in call_master("/slaves")["slaves"] if it["reserved_resources"]]
    until("nothing is reserved any more", lambda: not reserved())
    print("ok: the data of an app outlives its tasks until somebody deletes it")


def call_master(path):
    return json.load(urllib.request.urlopen(f"http://{MASTER}{path}"))


def answers(client, app):
    """Returns the responses of an app's instances."""
    tasks = client.list_tasks(app)
    return [urllib.request.urlopen(f"http://{task.host}:{task.ports[0]}/version").read().decode().strip() for task in tasks]


def resolved(name):
    """Resolves an app's ports through DNS."""
    resolver = dns.resolver.Resolver(configure=False)
    resolver.nameservers, resolver.port = ["127.0.0.1"], DNS_PORT
    return sorted(record.port for record in resolver.resolve(name, "SRV", raise_on_no_answer=False))


def main():
    start_master()
    cluster.start("agent", 0, "--hostname=127.0.0.1", "--resources=cpus:4;mem:4096;disk:1024;ports:[31200-31300]")
    client = MarathonClient(f"http://127.0.0.1:{PORT}")
    assert client.ping() == b'"pong"' and client.get_info().name == "marathon"

    seen = []
    def listen():
        try:
            for event in client.event_stream():
                seen.append(event.event_type)
        except OSError:
            pass  # The scheduler was killed.
    threading.Thread(target=listen, daemon=True).start()
    until("events are told", lambda: "event_stream_attached" in seen)

    command = "echo %s > version; exec python3 -m http.server $PORT0"
    check = MarathonHealthCheck(protocol="HTTP", path="/version", interval_seconds=1, grace_period_seconds=20)
    app = client.create_app("/shop/web", MarathonApp(
        cmd=command % "one", cpus=0.1, mem=32, instances=3, health_checks=[check],
        upgrade_strategy=MarathonUpgradeStrategy(minimum_health_capacity=1, maximum_over_capacity=0.34)))
    assert app.deployments, "the client would not wait for it"
    until("the deployment ends", lambda: not client.list_deployments())
    until("it runs", lambda: answers(client, "/shop/web") == ["one"] * 3)
    ports = sorted(task.ports[0] for task in client.list_tasks("/shop/web"))
    until("it is found by its name", lambda: resolved("_web-shop._tcp.marathon.mesos") == ports)
    until("its events arrive", lambda: "deployment_success" in seen and "status_update_event" in seen)
    try:
        client.create_app("/shop/web", MarathonApp(cmd="true"))
        raise SystemExit("an app was created twice")
    except MarathonHttpError as refused:
        assert refused.status_code == 409, refused
    print("ok: an app is created, and its events are told")

    # A rolling upgrade resumes after a scheduler crash, without downtime.
    before = {task.id for task in client.list_tasks("/shop/web")}
    client.update_app("/shop/web", MarathonApp(cmd=command % "two"))
    cluster.stop("master", 0)
    start_master()
    def upgraded():
        serving = [task for task in client.list_tasks("/shop/web") if task.state == "TASK_RUNNING"]
        assert len(serving) >= 3, serving
        return not client.list_deployments()
    until("the upgrade is complete", upgraded)
    assert answers(client, "/shop/web") == ["two"] * 3
    assert not before & {task.id for task in client.list_tasks("/shop/web")}
    print("ok: an upgrade replaces the instances, although its scheduler was killed")

    client.scale_app("/shop/web", instances=1)
    until("it is smaller", lambda: len(client.list_tasks("/shop/web")) == 1)
    task = client.list_tasks("/shop/web")[0]
    client.kill_task("/shop/web", task.id)
    until("another one takes its place", lambda: [it.id for it in client.list_tasks("/shop/web")] not in ([], [task.id]))
    versions = client.list_versions("/shop/web")
    assert len(versions) == 3, versions
    body = json.dumps({"version": versions[-1]}).encode()  # This client leaves the version out.
    urllib.request.urlopen(urllib.request.Request(f"http://127.0.0.1:{PORT}/v2/apps/shop/web", body, method="PUT"))
    until("it is as it was at first", lambda: not client.list_deployments() and answers(client, "/shop/web") == ["one"] * 3)
    print("ok: it is scaled, repaired, and rolled back to an earlier version")

    client.create_app("/greedy", MarathonApp(cmd="true", cpus=1000))
    item = until("it waits", lambda: [it for it in client.list_queue() if it.app.id == "/greedy"])[0]
    assert item.delay.overdue, item
    client.delete_app("/greedy", force=True)
    client.update_group("/shop", MarathonGroup(id="/shop", apps=[MarathonApp(id="db", cmd="sleep 1000", cpus=0.1, mem=32)]))
    until("the group has its new app only", lambda: [it.id for it in client.list_apps()] == ["/shop/db"])
    client.delete_group("/shop", force=True)
    until("nothing is left", lambda: client.list_apps() == [] and client.list_tasks() == [])
    try:
        client.get_app("/shop/db")
        raise SystemExit("a deleted app is still there")
    except NotFoundError:
        print("ok: groups are replaced and deleted")
    refusals()
    volumes()
    cluster.stop("agent", 0, "USR1")
    search = f"grep -lsaF MESOS_DIRECTORY={cluster.dir}/ /proc/[0-9]*/environ"
    until("no container is left", lambda: not subprocess.run(search, shell=True, capture_output=True).stdout)
    assert cluster.stop("master", 0, "TERM") == 0


with cluster:
    main()
