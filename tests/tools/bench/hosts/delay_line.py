"""Delays every packet that crosses a router, in user space, because not every kernel has netem.

Run in the router's namespace: ``delay_line.py SECONDS LINK...``. It ends with its standard input.
"""

import fcntl
import os
import select
import struct
import subprocess
import sys
import time
from collections import deque
from contextlib import suppress
from pathlib import Path

TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x1, 0x1000


def main(delay: float, links: list[str]) -> None:
    device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"delay", IFF_TUN | IFF_NO_PI))
    for name in ("all", "delay"):
        Path(f"/proc/sys/net/ipv4/conf/{name}/rp_filter").write_text("0")
    routes = "link set delay up txqueuelen 10000\nroute add default dev delay table 100\n"
    rules = "".join(f"rule add iif {link} lookup 100\n" for link in links)
    subprocess.run(["ip", "-batch", "-"], input=routes + rules, text=True, check=True)
    print("ready", flush=True)
    waiting = deque()
    while True:
        timeout = max(0.0, waiting[0][0] - time.monotonic()) if waiting else None
        if sys.stdin in select.select([device, sys.stdin], [], [], timeout)[0]:
            break
        with suppress(BlockingIOError):
            for _ in range(64):
                waiting.append((time.monotonic() + delay, os.read(device, 65536)))
        while waiting and waiting[0][0] <= time.monotonic():
            os.write(device, waiting.popleft()[1])
    subprocess.run(["ip", "-batch", "-"], input=rules.replace(" add ", " del "), text=True, check=True)


if __name__ == "__main__":
    main(float(sys.argv[1]), sys.argv[2:])
