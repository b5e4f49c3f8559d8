"""A name server on loopback, as a service registry runs one."""

import asyncio
from contextlib import asynccontextmanager

import dns.message
import dns.rcode
import dns.rdatatype
import dns.rrset
from dns.asyncresolver import Resolver

SERVICE = "shop.service.test."


class NameServer(asyncio.DatagramProtocol):
    """Answers from ``records``, by name and type. ``adds_addresses`` puts A records into SRV answers."""

    def __init__(self):
        self.records, self.failing, self.asked = {}, set(), []
        self.delay, self.dropped = 0.0, set()
        self.adds_addresses = self.is_down = False
        self.resolver = Resolver(configure=False)

    def connection_made(self, transport):
        self.transport = transport
        self.resolver.nameservers, self.resolver.port = ["127.0.0.1"], transport.get_extra_info("sockname")[1]

    def datagram_received(self, data, peer):
        response = dns.message.make_response(dns.message.from_wire(data))
        question = response.question[0].name.to_text(), dns.rdatatype.to_text(response.question[0].rdtype)
        self.asked.append(question)
        if question[0] in self.failing:
            response.set_rcode(dns.rcode.SERVFAIL)
        elif question in self.records:
            response.answer.append(self._find(*question))
            if self.adds_addresses and question[1] == "SRV":
                response.additional += [self._find(*key) for key in self.records if key[1] == "A"]
        elif all(name != question[0] for name, _ in self.records):
            response.set_rcode(dns.rcode.NXDOMAIN)
        if not self.is_down and question[1] not in self.dropped:
            asyncio.get_running_loop().call_later(self.delay, self._send, response.to_wire(), peer)

    def _send(self, data, peer):
        if not self.transport.is_closing():
            self.transport.sendto(data, peer)

    def _find(self, name, kind):
        return dns.rrset.from_text(name, 0, "IN", kind, *self.records[name, kind])


@asynccontextmanager
async def name_server():
    loop = asyncio.get_running_loop()
    transport, server = await loop.create_datagram_endpoint(NameServer, local_addr=("127.0.0.1", 0))
    try:
        yield server
    finally:
        transport.close()
