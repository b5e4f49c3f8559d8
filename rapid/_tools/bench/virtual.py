"""The system names of simulated runs, and the caveats that reports print beside their times."""

from rapid._tools.bench.peers import PEERS

SIMULATED = "rapid-simulated"
"""The system under which the runs of ``--simulated`` are stored."""
MODELS = {peer.name: "rapid-voters-model" if peer.voters else "rapid-model" for peer in PEERS if peer.module}
"""The system under which each peer's prediction is stored."""
CAVEATS = {
    SIMULATED: (
        f"{SIMULATED} runs in virtual time, in which computing takes no time. It counts only the protocol's"
        " waits and the network's delays, and leaves out the CPU, gRPC and opening connections."
    ),
    **dict.fromkeys(
        MODELS.values(),
        "The model runs in virtual time, with CPU costs that were fitted on a reference machine with the"
        " default settings. It leaves out garbage collection, the sharing of a process and other programs.",
    ),
}
