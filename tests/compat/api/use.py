"""Deploys a stack and runs a sweep with the client that openapi-python-client generates from /openapi.json.

Usage: use.py URL CA-FILE TOKEN, with the generated package `mesos_client` on the path. The token is of a member of the team `dev`.
"""

import os
import ssl
import sys
import time
import uuid

from mesos_client import AuthenticatedClient
from mesos_client import models as m
from mesos_client.api.jobs import get_values, list_jobs, submit
from mesos_client.api.logs import get_logs
from mesos_client.api.machines import list_machines
from mesos_client.api.names import find
from mesos_client.api.stacks import apply, get_service, get_stack

url, ca, token = sys.argv[1:]
client = AuthenticatedClient(url, token=token, verify_ssl=ssl.create_default_context(cafile=ca))


def call(operation, *arguments, **named):
    """Returns the parsed response. Repeats the request while the answer is 503."""
    deadline = time.monotonic() + 60
    while (response := operation.sync_detailed(*arguments, client=client, **named)).status_code == 503 and time.monotonic() < deadline:
        time.sleep(0.2)
    assert response.status_code == 200, f"{operation.__name__}: {response.status_code} {response.content}"
    return response.parsed


def until(what, holds):
    deadline = time.monotonic() + 120
    while not holds():
        assert time.monotonic() < deadline, f"not in time: {what}"
        time.sleep(0.2)


def service(command, **more):
    template = m.TaskTemplate(process=m.Process(command=command), resources=m.Resources(cpus=0.1, mem=32))
    return m.ServiceSpec(template=template, **more)


def deploy_a_stack():
    services = m.ChangeDeployDeployServices()
    services["/dev/shop/db"] = service("echo ready $((6 * 7)); exec sleep 3000")
    services["/dev/shop/web"] = service("exec sleep 3000", instances=2)
    plan = call(apply, body=m.Apply(change=m.ChangeDeploy(m.ChangeDeployDeploy(stack="/dev/shop", services=services))))
    assert plan.stacks["/dev/shop"].services["/dev/shop/web"].action == "create"
    until("the stack is good", lambda: call(get_stack, "/dev/shop").outcome == "good")
    web = call(get_service, call(find, name="web").id)
    assert [it.state for it in web.instances] == ["running"] * 2
    until("the line is found", lambda: [it.text for it in call(get_logs, stack="/dev/shop", search="READY").lines] == ["ready 42"])
    print("ok: a stack is deployed")


def run_a_sweep():
    program = m.Program(
        command=m.JobCommandArgv(["expr", "{n}", "*", "7"]),
        sweep=m.Sweep(parameters=[m.SweepParameter(name="n", values=["4", "5", "6"])]),
        directory=os.path.abspath("work"),
        output=m.JobOutputDirectory("sweep"),
    )
    spec = m.JobSpec(name="times", array=m.JobArray(indices="1-3"))
    job = call(submit, body=m.Submission(key=str(uuid.uuid4()), spec=spec, program=program)).id
    query = m.JobQuery(filter_=m.JobFilter(jobs=[m.JobRef(id=job)]), ended_since="1970-01-01T00:00:00Z")
    until("the sweep has completed", lambda: call(list_jobs, body=query).jobs[0].indices.to_dict() == {"completed": "1-3"})
    assert call(get_values, body=m.JobRef(id=job, indices="3")).to_dict() == {"3": {"n": "6"}}
    until("its output", lambda: sorted(it.text for it in call(get_logs, job=str(job)).lines) == ["28", "35", "42"])
    print("ok: a sweep has run")


def send_unknown_fields():
    for path, body in [
        ("/services/v1/apply", {"change": {"restart": ["/dev/shop"]}, "dryrun": True}),
        ("/jobs/queue/submit", {"key": "k", "spec": {"dryrun": True}, "program": {}}),
        ("/jobs/queue/control", {"filter": {"dryrun": True}, "action": "cancel"}),
    ]:
        response = client.get_httpx_client().post(path, json=body)
        assert response.status_code in (400, 422) and "dryrun" in response.text, f"{path}: {response.status_code} {response.text}"
    print("ok: unknown fields are refused")


until("the agent has registered", lambda: call(list_machines).matching == 1)
deploy_a_stack()
run_a_sweep()
send_unknown_fields()
