"""Elastic training that resumes from its checkpoint; see docs/guides/torchrun.md.

torchrun --nnodes 2:8 --max-restarts 10 --rdzv-backend rapid ... train.py CHECKPOINT [STEPS]
"""

import os
import sys
import time
from pathlib import Path

import torch
import torch.distributed as dist

checkpoint = Path(sys.argv[1])  # on storage that all nodes share
steps = int(sys.argv[2]) if len(sys.argv) > 2 else 1000

dist.init_process_group("gloo")
rank, size = dist.get_rank(), dist.get_world_size()
state = [torch.load(checkpoint) if rank == 0 and checkpoint.exists() else (0, torch.zeros(4))]
dist.broadcast_object_list(state)  # so that all ranks resume from the same step
done, weights = state[0]

for step in range(done + 1, steps + 1):
    inputs = torch.randn(32, 4)
    gradient = inputs.T @ (inputs @ weights - inputs.sum(dim=1)) / len(inputs)
    dist.all_reduce(gradient)
    weights -= 0.1 * gradient / size
    time.sleep(0.1)  # stands in for a real model
    if rank == 0:
        # a rename, so that a node that dies leaves no half-written checkpoint
        torch.save((step, weights), partial := checkpoint.with_suffix(f".{os.getpid()}"))
        partial.replace(checkpoint)
    print(f"step {step} rank {rank} of {size} at {time.time():.2f}", flush=True)
dist.destroy_process_group()
