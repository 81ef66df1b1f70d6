"""Runs an array, a gang, a failure, and a job that checkpoints and requeues itself through submitit."""

import os
import socket
import subprocess
import time

import submitit


def executor(**parameters):
    slurm = submitit.SlurmExecutor("submitit")
    slurm.update_parameters(time=5, mem="200M", **parameters)
    return slurm


def finished(job, state="COMPLETED"):
    while (seen := job.get_info(mode="force").get("State")) in ("PENDING", "RUNNING", "COMPLETING", "REQUEUED"):
        time.sleep(0.2)
    assert seen == state, f"job {job.job_id} is {seen}"
    return job


def placement():
    job = submitit.JobEnvironment()
    return job.node, job.local_rank, job.hostnames[job.node] == socket.gethostname()


class Preempted(submitit.helpers.Checkpointable):
    is_resumed = False

    def __call__(self):
        if self.is_resumed:
            return os.environ["SLURM_RESTART_COUNT"]
        self.is_resumed = True
        subprocess.run(["scancel", "--signal=USR2", os.environ["SLURM_JOB_ID"]], check=True, start_new_session=True)
        time.sleep(300)


array = executor(array_parallelism=2).map_array(len, ["a", "bb", "ccc"])
gang = executor(nodes=2, ntasks_per_node=2).submit(placement)
failure = executor().submit(int, "not a number")
preempted = executor().submit(Preempted())

assert [finished(job).result() for job in array] == [1, 2, 3]
assert finished(gang).results() == [(node, rank, True) for node in (0, 1) for rank in (0, 1)]
assert "ValueError" in str(finished(failure, "FAILED").exception())
assert finished(preempted).result() == "1"
