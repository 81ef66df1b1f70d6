"""Runs a Parsl app in a block of two whole nodes, whose workers srun starts."""

import parsl
from parsl.launchers import SrunLauncher
from parsl.providers import SlurmProvider


@parsl.python_app
def nodes():
    import os

    return os.environ["SLURM_STEP_NODELIST"]


provider = SlurmProvider(nodes_per_block=2, launcher=SrunLauncher(), cmd_timeout=60)
executor = parsl.HighThroughputExecutor(address="127.0.0.1", max_workers_per_node=1, provider=provider)
with parsl.load(parsl.Config(executors=[executor])):
    assert nodes().result() == "n[1-2]"
