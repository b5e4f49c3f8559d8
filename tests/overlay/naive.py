"""Everything that a configuration derives from its members, computed from the definitions."""

import xxhash

from rapid.overlay.member import PROTOCOL_LEVEL, ClusterId, Member, level_of, may_resume
from rapid.overlay.rings import BACKWARD_LIMIT, ring_keys

CLUSTER = ClusterId(b"c" * 16)


def describe(member):
    host = member.endpoint.host.encode()
    text = b"%d:%b:%d:%d:%b" % (len(host), host, member.endpoint.port, len(member.metadata), member.node_id)
    text += b"" if member.votes else b"~"
    for key, value in sorted(member.metadata.items()):
        text += b"%d:%b:%d:%b" % (len(key.encode()), key.encode(), len(value.encode()), value.encode())
    return text


def cut_digest(removed, joined, updated):
    def order(one):
        return one.endpoint, one.node_id

    parts = [
        (b"-left" if one.left else b"-fail") + describe(Member(one.endpoint, one.node_id))
        for one in sorted(removed, key=order)
    ]
    parts += [b"+join" + describe(one) for one in sorted(joined, key=order)]
    parts += [b"=update" + describe(one) for one in sorted(updated, key=order)]
    return xxhash.xxh3_128_digest(b"".join(parts))


def assert_matches(configuration, members, version, sample=1):
    """Compare a configuration without seats or values. Neighbours are compared for one in ``sample``."""
    k, by_endpoint = configuration.k, {member.endpoint: member for member in members}
    rings = [sorted(by_endpoint, key=lambda one, n=n: (ring_keys(one, k)[n], one)) for n in range(k)]
    ordered = tuple(by_endpoint[endpoint] for endpoint in rings[0])
    voters = [member for member in ordered if member.votes]
    assert [ring.endpoints for ring in configuration.rings] == rings
    assert configuration.members == ordered
    content = CLUSTER + version.to_bytes(8, "little") + b"".join(map(describe, ordered))
    assert configuration.digest == xxhash.xxh3_128_digest(content)
    assert configuration.level == min(map(level_of, members), default=PROTOCOL_LEVEL)
    assert configuration.voters == tuple(voter.endpoint for voter in voters)
    assert configuration.voter_count == len(voters)
    assert configuration.is_durable == (2 * sum(map(may_resume, voters)) > len(voters))
    assert configuration.first_voter == min(voters, key=lambda voter: voter.node_id).endpoint
    assert [configuration.index(endpoint) for endpoint in rings[0]] == list(range(len(ordered)))
    numbers = {voter.endpoint: number for number, voter in enumerate(voters)}
    assert list(map(configuration.voter_index, rings[0])) == list(map(numbers.get, rings[0]))
    for endpoint in rings[0][::sample]:
        others = [ring[ring.index(endpoint) + 1 :] + ring[: ring.index(endpoint)] for ring in rings]
        if len(ordered) > BACKWARD_LIMIT:
            assert configuration.observers(endpoint) == tuple(ring[0] for ring in others)
            assert configuration.subjects(endpoint) == tuple(ring[-1] for ring in others)
        if len(voters) > 1:
            nearest = tuple([one for one in ring if one in numbers][-1] for ring in others)
            assert configuration.voting_subjects(endpoint) == nearest
