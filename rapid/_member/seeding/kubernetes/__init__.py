"""The provider of :func:`rapid.discovery.kubernetes`. Needs the extra ``kubernetes``.

Kubernetes shows a lost node by setting the pod's condition ``Ready`` to false while ``ContainersReady`` stays
true.
"""
