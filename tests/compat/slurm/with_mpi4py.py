"""Prints the host of each rank, as gather.c does."""

from mpi4py import MPI

hosts = MPI.COMM_WORLD.allgather(MPI.Get_processor_name())
if MPI.COMM_WORLD.rank == 0:
    print("hosts:", *hosts)
