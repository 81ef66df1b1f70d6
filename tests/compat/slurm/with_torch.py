"""Averages a gradient over four ranks with DistributedDataParallel, and prints their hosts."""

import socket

import torch
import torch.distributed as dist

dist.init_process_group("gloo")
model = torch.nn.parallel.DistributedDataParallel(torch.nn.Linear(1, 1))
model(torch.tensor([float(dist.get_rank())])).backward()
assert model.module.weight.grad.item() == (0 + 1 + 2 + 3) / 4

hosts = [None] * dist.get_world_size()
dist.all_gather_object(hosts, socket.gethostname())
if dist.get_rank() == 0:
    print("hosts:", *hosts)
dist.destroy_process_group()
