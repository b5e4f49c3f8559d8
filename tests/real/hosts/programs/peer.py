"""A member that waits to be killed."""

import signal
import sys

from rapid import blocking

with blocking.Cluster("127.0.0.1:0", seeds=sys.argv[1:], votes=False):
    signal.pause()
