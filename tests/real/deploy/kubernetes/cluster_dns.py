"""The real CoreDNS, with the plug-ins and options that the manual of Kubernetes gives as its default."""

from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path

from tests.real.deploy.processes import running, wait_until

from .control_plane import NODE_ADDRESS, Api

DOMAIN = "default.svc.cluster.local"
RESOLV_CONF = f"nameserver {NODE_ADDRESS}\nsearch {DOMAIN} svc.cluster.local cluster.local\noptions ndots:5\n"
# It runs outside a pod, so it needs a kubeconfig. The second server is an upstream that knows no name.
COREFILE = """\
.:53 {{
    errors
    health {{
        lameduck 5s
    }}
    ready
    kubernetes cluster.local in-addr.arpa ip6.arpa {{
        kubeconfig {kubeconfig} test
        pods insecure
        fallthrough in-addr.arpa ip6.arpa
        ttl {ttl}
    }}
    prometheus :9153
    forward . 127.0.0.1:5300
    cache 30
    loop
    reload
    loadbalance
}}
.:5300 {{
    template ANY ANY {{
        rcode NXDOMAIN
    }}
}}
"""


@contextmanager
def cluster_dns(api: Api, directory: Path, ttl: int) -> Iterator[None]:
    """Serve the cluster's names. Answers and denials are cached for ``ttl`` seconds."""
    (corefile := directory / "Corefile").write_text(COREFILE.format(kubeconfig=api.kubeconfig, ttl=ttl))
    with running(["coredns", "-conf", str(corefile)], log := directory / "coredns.log"):
        wait_until(_is_ready, log.read_text)
        yield


def _is_ready() -> bool:
    with closing(HTTPConnection("127.0.0.1", 8181, timeout=10)) as connection:
        try:
            connection.request("GET", "/ready")
            return connection.getresponse().status == 200
        except OSError:
            return False
