"""Scales a Dask cluster to two jobs, and computes on it."""

from dask_jobqueue import SLURMCluster
from distributed import Client

cluster = SLURMCluster(cores=1, memory="600MB", interface="lo", nanny=False, scheduler_options={"dashboard_address": None})
with cluster, Client(cluster) as client:
    cluster.scale(jobs=2)
    client.wait_for_workers(2)
    assert client.submit(sum, client.map(abs, range(-10, 0))).result() == 55
