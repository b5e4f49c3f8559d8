"""Workers in this process, each with plugins of its own."""

import asyncio
import pickle
from collections.abc import Callable
from typing import Any, Self


class WorkerPlugin:
    name: str


class Worker:
    def __init__(self, number: int) -> None:
        self.address = f"tcp://worker-{number}"
        self.plugins: dict[str, Any] = {}


class LocalCluster:
    def __init__(self, n_workers: int, threads_per_worker: int) -> None:
        self.workers = [Worker(number) for number in range(n_workers)]

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        pass


class Client:
    def __init__(self, cluster: LocalCluster) -> None:
        self._workers = cluster.workers

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for worker in self._workers:
            for plugin in worker.plugins.values():
                asyncio.run(plugin.teardown(worker))

    def register_plugin(self, plugin: WorkerPlugin) -> None:
        """Each worker has a copy, as it would in a process of its own."""
        for worker in self._workers:
            copy = worker.plugins[plugin.name] = pickle.loads(pickle.dumps(plugin))
            asyncio.run(copy.setup(worker))

    def run(self, function: Callable[..., Any]) -> dict[str, Any]:
        return {worker.address: asyncio.run(function(dask_worker=worker)) for worker in self._workers}
