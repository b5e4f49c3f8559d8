"""``rapid.proto`` names the gRPC methods that a member serves."""

import re

from rapid._member.transport import transport
from rapid.proto import rapid_pb2
from tests.support.processes import ROOT

DECLARED = {
    f"/{service.full_name}/{method.name}": method
    for service in rapid_pb2.DESCRIPTOR.services_by_name.values()
    for method in service.methods
}


def test_the_declared_method_is_the_stream_of_frames_that_members_serve():
    assert DECLARED.keys() == {transport.METHOD}
    method = DECLARED[transport.METHOD]
    assert method.input_type is method.output_type is rapid_pb2.Frame.DESCRIPTOR
    assert (method.client_streaming, method.server_streaming) == (True, True)


def test_a_comment_names_each_other_method_and_the_module_of_its_bytes():
    served = {value for name, value in vars(transport).items() if name.endswith("METHOD")}
    definition = (ROOT / "rapid/proto/rapid.proto").read_text(encoding="utf-8")
    modules = dict(re.findall(r"^// +(/rapid\.\S+) +(\S+\.py)", definition, re.MULTILINE))
    assert modules.keys() == served - DECLARED.keys()
    assert [one for one in modules.values() if not (ROOT / "rapid/_member/transport" / one).exists()] == []
