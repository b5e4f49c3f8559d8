"""Encodes the state that a member keeps on disk, in two parts: its configuration, and everything else."""

from rapid.consensus.statements import Promise
from rapid.errors import WireError
from rapid.proto import rapid_pb2 as pb
from rapid.proto import value_parts, values
from rapid.proto.codec import UNREADABLE, read_snapshot
from rapid.proto.members import encode_page
from rapid.proto.values import CONFIGURATION, MESSAGE
from rapid.protocol.durable import DurableState


def encode_configuration(state: DurableState) -> bytes:
    """Encode the configuration of a state, with its predecessors, as a ``Snapshot``."""
    configuration = state.configuration
    if configuration is None:
        return b""
    head = pb.Snapshot(
        cluster_id=configuration.cluster_id,
        version=configuration.version,
        k=configuration.k,
        digest=configuration.digest,
        predecessors=state.predecessors,
        values=value_parts.pack(configuration.values),
        seats=map(values.member, configuration.seats),
    )
    return b"".join((head.SerializeToString(), *configuration.summarise(encode_page)))


def encode_agreement(state: DurableState, cluster_name: str) -> bytes:
    """Encode a state without its configuration: the member, its promise and vote, and the cluster name."""
    encoded = pb.DurableState(
        member=values.member(state.member),
        configuration=None if state.configuration is None else state.configuration.digest,
        cluster_name=cluster_name,
        promise=values.promise(Promise(state.promised, *state.voted, 0)),
        proposal=None if state.proposal is None else values.cut(state.proposal),
        arguments=None if state.arguments is None else values.member(state.arguments),
        preferred=None if state.preferred is None else values.member(state.preferred),
        recent=state.recent,
    )
    return encoded.SerializeToString()


def decode_state(configuration: bytes, agreement: bytes) -> tuple[DurableState, str]:
    """Decode the two stored parts of a member's state, and return the state and the cluster name.

    Raises :class:`WireError` when a part is malformed, or when they do not belong together.
    """
    raw, raw_snapshot = pb.DurableState(), pb.Snapshot()
    try:
        raw.ParseFromString(agreement)
        raw_snapshot.ParseFromString(configuration)
    except UNREADABLE as error:
        raise WireError(MESSAGE) from error
    member = values.read_member(raw.member)
    snapshot = read_snapshot(raw_snapshot, member.endpoint) if configuration else None
    if (b"" if snapshot is None else snapshot.configuration.digest) != raw.configuration:
        raise WireError(CONFIGURATION)
    promise = values.read_promise(raw.promise)
    state = DurableState(
        member,
        None if snapshot is None else snapshot.configuration,
        () if snapshot is None else snapshot.predecessors,
        promise.rank,
        (promise.vrank, promise.digest),
        values.read_cut(raw.proposal) if raw.HasField("proposal") else None,
        values.read_member(raw.arguments) if raw.HasField("arguments") else None,
        values.read_member(raw.preferred) if raw.HasField("preferred") else None,
        raw.recent,
    )
    return state, raw.cluster_name
