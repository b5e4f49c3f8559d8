"""The one place where tests reach inside a member. Each function takes an asynchronous or a blocking one."""

from rapid import blocking


def member_of(cluster):
    """The asynchronous member."""
    return cluster._cluster if isinstance(cluster, blocking.Cluster) else cluster


def options_of(cluster):
    return member_of(cluster)._options


def feed_of(cluster):
    return member_of(cluster)._feed


def run_of(cluster):
    return member_of(cluster)._run


def driver_of(cluster):
    return run_of(cluster)._driver


def node_of(cluster):
    return driver_of(cluster)._core


def transport_of(cluster):
    return driver_of(cluster).transport


def loop_of(cluster):
    """The event loop of the library's thread."""
    return driver_of(cluster)._loop
