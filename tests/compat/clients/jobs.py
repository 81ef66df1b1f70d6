"""Tests jobs with chronos-python and dcos-metronome. Both clients see the same jobs.

Usage: jobs.py PATH-OF-MESOS MASTER FOLDER
"""

import http.client
import os
import signal
import subprocess
import sys
import time
import urllib.request

import chronos
import metronome
from metronome.exceptions import MetronomeHttpError, NotFoundError
from metronome.models import JobRun, JobSpec, ScheduleSpec

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "mixed"))
from ports import free_port

MESOS, MASTER, FOLDER = sys.argv[1:]
SOON = 30


PORT, METRONOME, CHRONOS = free_port(), free_port(), free_port()


def until(what, check):
    end, last = time.monotonic() + SOON, None
    while time.monotonic() < end:
        try:
            if last := check():
                return last
        # A server that is being killed may send only a part of its response.
        except (OSError, http.client.HTTPException) as refused:
            last = refused
        time.sleep(0.02)
    raise SystemExit(f"not within {SOON} s: {what} ({last})")


def start():
    log = open(f"{FOLDER}/jobs.log", "ab")
    process = subprocess.Popen(
        [MESOS, "service", f"--master={MASTER}", f"--port={PORT}", f"--metronome_port={METRONOME}", f"--chronos_port={CHRONOS}",
         "--ip=127.0.0.1", f"--work_dir={FOLDER}/jobs"], stdout=log, stderr=log)
    until("the last port answers", lambda: urllib.request.urlopen(f"http://127.0.0.1:{CHRONOS}/ping").read() == b"pong")
    return process


def lines(name):
    try:
        with open(f"{FOLDER}/{name}") as file:
            return file.read().split()
    except FileNotFoundError:
        return []


def main():
    service = start()
    client = metronome.MetronomeClient(f"http://127.0.0.1:{METRONOME}")
    assert client.ping() == "pong"
    job = JobSpec(id="prod.mail", description="Mail", run=JobSpec.RunSpec(
        cpus=0.1, mem=32, cmd=f"echo $A >> {FOLDER}/mail", env={"A": "sent"}, maxLaunchDelay=60))
    job.run.disk.value = 0
    created = client.create_job(job)
    assert created.run.cmd == job.run.cmd and created.run.restart.policy == JobSpec.RunSpec.RestartSpec.NEVER, created
    try:
        client.create_job(job)
        raise SystemExit("a job was created twice")
    except MetronomeHttpError as refused:
        assert refused.status_code == 409, refused
    run = client.run_job("prod.mail")
    assert run.status == JobRun.INITIAL and run.jobId == "prod.mail", run
    until("it has run", lambda: lines("mail") == ["sent"])
    until("its run is gone", lambda: client.list_runs("prod.mail") == [])
    schedule = client.create_schedule("prod.mail", ScheduleSpec(
        id="daily", cron="30 6 * * *", timezone="Europe/Berlin", startingDeadlineSeconds=60, enabled=True))
    assert schedule.nextRunAt and client.list_schedules("prod.mail") == [schedule], schedule
    schedule.cron = "0 7 * * *"
    schedule.ClearField("nextRunAt")
    assert client.update_schedule("prod.mail", "daily", schedule).cron == "0 7 * * *"
    client.delete_schedule("prod.mail", "daily")
    job.run.cmd = "sleep 1000"
    client.update_job("prod.mail", job)
    run = client.run_job("prod.mail")
    until("it runs", lambda: client.get_run("prod.mail", run.id).status == JobRun.ACTIVE)
    print("ok: a client of Metronome defines, runs and changes a job")

    # The job scheduler is killed, and recovers the run.
    service.send_signal(signal.SIGKILL)
    service.wait()
    service = start()
    assert client.get_run("prod.mail", run.id).status == JobRun.ACTIVE
    client.stop_run("prod.mail", run.id)
    until("it is stopped", lambda: client.list_runs("prod.mail") == [])
    print("ok: a run outlives its scheduler")

    other = chronos.connect(f"127.0.0.1:{CHRONOS}")
    # Without `concurrent`, a second run is skipped while the first run is active.
    common = {"owner": "bob@example.org", "disabled": False, "concurrent": True, "cpus": 0.1, "mem": 32, "disk": 0}
    other.add({"name": "Report_1", "command": f"echo report >> {FOLDER}/order", "schedule": "R2//PT2S", **common})
    other.add({"name": "After_it", "command": f"echo after >> {FOLDER}/order", "parents": ["Report_1"], **common})
    until("both have run twice", lambda: sorted(lines("order")) == ["after", "after", "report", "report"])
    assert lines("order")[0] == "report"
    until("it is counted", lambda: other.search(name="report")[0]["successCount"] == 2)
    found = {job["name"]: job for job in other.list()}
    assert set(found) == {"Report_1", "After_it", "prod.mail"} and found["After_it"]["parents"] == ["Report_1"], found
    assert "link,Report_1,After_it" in other.scheduler_graph()
    assert other.scheduler_stat_median() and other.job_stat("Report_1")["histogram"]["count"] == 2
    try:
        other.add({"name": "wrong", "command": "x", "schedule": "daily", **common})
        raise SystemExit("a wrong schedule was accepted")
    except chronos.ChronosAPIError:
        pass
    other.update({**found["Report_1"], "command": "sleep 1000", "schedule": "R0//PT1H"})
    other.run("Report_1")
    until("it runs", lambda: any(run.status == JobRun.ACTIVE for run in client.list_runs("Report_1")))
    other.delete_tasks("Report_1")
    until("it is killed", lambda: client.list_runs("Report_1") == [])
    for name in found:
        other.delete(name)
    assert other.list() == [] and client.list_jobs() == []
    try:
        client.get_job("prod.mail")
        raise SystemExit("a deleted job is still there")
    except NotFoundError:
        print("ok: a client of Chronos has repetitions and dependencies")
    service.send_signal(signal.SIGTERM)
    assert service.wait(SOON) == 0


main()
