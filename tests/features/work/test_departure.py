"""A SIGTERM without a handler, as at each reload of uvicorn's workers, ends the lease by plan."""

import signal

import pytest

from rapid import blocking, discovery
from tests.support.processes import run_python

WORKER = """
import logging, signal, sys, threading, time
from rapid import blocking, discovery

def run(token, stop):
    began.set()
    stop.wait()

began = threading.Event()
with blocking.Cluster("127.0.0.1:0", seeds=discovery.directory(sys.argv[1]), cluster_name="shop") as cluster:
    with blocking.locks(cluster), blocking.singleton(cluster, run, name=""):
        began.wait()
        logging.basicConfig()
        signal.raise_signal(signal.SIGTERM)
        time.sleep(60)
"""


@pytest.mark.slow
def test_work_that_ends_with_its_process_raises_no_alarm(tmp_path):
    with blocking.Cluster("127.0.0.1:0", seeds=discovery.directory(tmp_path), cluster_name="shop"):
        ran = run_python("-c", WORKER, str(tmp_path), check=False)
    assert ran.returncode == -signal.SIGTERM, ran.stderr
    assert "exclusive work is interrupted" not in ran.stderr
