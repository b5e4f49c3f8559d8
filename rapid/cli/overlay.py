"""``rapid overlay``: prints the observers and subjects of any set of endpoints."""

import argparse
import json
import sys
from collections import Counter
from collections.abc import Iterable
from dataclasses import asdict
from pathlib import Path

from rapid._member.parsing import decode, normalize_address, parse_address_lines
from rapid._tools.agent.printable import printable
from rapid.cli.failure import fail
from rapid.errors import EndpointError, RapidError
from rapid.overlay.configuration import Configuration
from rapid.overlay.expander import Expansion, drawing, expansion
from rapid.overlay.member import ClusterId, Endpoint, Member, NodeId
from rapid.settings import Settings


def configure(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``rapid overlay``."""
    parser.description = (
        "Read HOST:PORT lines from standard input, where blank lines and # comments are skipped, and print"
        " the observers and the subjects of each endpoint on the K rings."
    )
    parser.add_argument("--json", action="store_true", help="print one JSON object instead of text")
    default = Settings()
    parser.add_argument(
        "--k", type=int, default=default.k, metavar="K", help="number of rings (default: %(default)s)"
    )
    parser.add_argument(
        "--l",
        type=int,
        default=default.l,
        metavar="L",
        help="low watermark, for --analyse (default: %(default)s)",
    )
    parser.add_argument(
        "--analyse",
        action="store_true",
        help="add the second eigenvalue of the observer graph (needs the extra 'analysis')",
    )
    parser.add_argument("--svg", type=Path, metavar="FILE", help="write a drawing of the observer graph")


def run(args: argparse.Namespace) -> int:
    """Run the command. The exit status is 2 for bad input, and 1 when the analysis or drawing fails."""
    try:
        low = Settings(k=args.k, h=args.k, l=args.l).l if args.analyse else 1
        Settings(k=args.k, h=args.k, l=low)
        endpoints = read_endpoints(sys.stdin.buffer.read())
    except RapidError as problem:
        return fail("overlay", problem, 2)
    configuration = Configuration.of(
        ClusterId(bytes(ClusterId.SIZE)),
        1,
        [Member(endpoint, NodeId(bytes(NodeId.SIZE))) for endpoint in endpoints],
        args.k,
    )
    try:
        analysis = expansion(configuration, low) if args.analyse else None
        if args.svg is not None:
            args.svg.write_text(drawing(configuration), encoding="utf-8")
    except (RapidError, OSError) as problem:
        return fail("overlay", problem, 1)
    print(as_json(configuration, endpoints, analysis) if args.json else as_text(configuration, analysis))
    return 0


def read_endpoints(data: bytes) -> list[Endpoint]:
    """Read the endpoints in their order. Raises :class:`EndpointError`, which names the line."""
    try:
        found = list(parse_address_lines(decode(data)))
    except ValueError as problem:
        raise EndpointError(str(problem)) from None
    first: dict[Endpoint, str] = {}
    for place, endpoint in found:
        key = normalize_address(endpoint)
        if key in first:
            raise EndpointError(f"{place}: {endpoint} is already on {first[key]}; remove one")
        first[key] = place
    return [endpoint for _, endpoint in found]


def as_json(configuration: Configuration, endpoints: Iterable[Endpoint], analysis: Expansion | None) -> str:
    """Format the rings, and each endpoint's K observers and subjects in ring order, as one JSON object.

    The only endpoint of a cluster has no observers or subjects.
    """
    shown: dict[str, object] = {
        "rings": [[str(endpoint) for endpoint in ring.endpoints] for ring in configuration.rings],
        "observers": {str(e): [str(o) for o in configuration.observers(e)] for e in endpoints},
        "subjects": {str(e): [str(s) for s in configuration.subjects(e)] for e in endpoints},
    }
    if analysis is not None:
        shown["analysis"] = asdict(analysis)
    return json.dumps(shown)


def as_text(configuration: Configuration, analysis: Expansion | None) -> str:
    """Format a listing of the endpoints in the order of ring 0, with the number of rings per neighbour."""
    lines = [f"{configuration.size} endpoints on {configuration.k} rings"]
    for endpoint in configuration.endpoints:
        lines.append(str(endpoint))
        lines.append(f"  observed by {_tally(configuration.observers(endpoint))}")
        lines.append(f"  observes    {_tally(configuration.subjects(endpoint))}")
    if analysis is not None:
        lines.append(f"second eigenvalue    {analysis.second_eigenvalue:.3f}")
        lines.append(f"lambda/2K            {analysis.lambda_over_2k:.3f}")
        lines.append(f"detectable fraction  {analysis.detectable_fraction:.3f}")
    return "\n".join(map(printable, lines))


def _tally(neighbours: tuple[Endpoint, ...]) -> str:
    """Format observers or subjects, each once, with a count such as ``x2`` if on several rings."""
    rings = Counter(neighbours)
    shown = [f"{endpoint} x{count}" if count > 1 else str(endpoint) for endpoint, count in rings.items()]
    return ", ".join(shown) or "none"
