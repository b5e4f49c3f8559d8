"""``rapid certs``: creates a certificate authority and certificates for development."""

import argparse
from pathlib import Path

from rapid.cli.failure import fail
lazy from rapid.cli.certificate_authority import CertificateAuthority, CertificateError, alternative_names

DAYS_LIMIT = 825


def configure(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``rapid certs``."""
    parser.description = (
        "Create a certificate for one member, signed by an authority in DIR. The first run creates the"
        " authority, and later ones use it; a second certificate for the same first host replaces the first."
        " For development only: anybody who can read DIR can pose as any member."
    )
    parser.epilog = "Exit status: 0 on success, 1 on failure, 2 for bad arguments."
    parser.add_argument(
        "directory", type=Path, metavar="DIR", help="directory of the files; created when missing"
    )
    parser.add_argument(
        "--host",
        action="append",
        required=True,
        metavar="HOST",
        help="a name or address at which others reach the member; repeatable, the first names the files",
    )
    parser.add_argument(
        "--days",
        type=int,
        default=90,
        metavar="N",
        help="how long the certificate is valid (default: %(default)s)",
    )


def run(args: argparse.Namespace) -> int:
    """Run the command. The exit status is described in its epilog."""
    if not 1 <= args.days <= DAYS_LIMIT:
        return fail("certs", f"--days {args.days}: expected 1 to {DAYS_LIMIT}", 2)
    try:
        names = alternative_names(args.host)
    except CertificateError as problem:
        return fail("certs", problem, 2)
    try:
        authority = CertificateAuthority.found_in(args.directory)
        made = authority.certify(args.host[0], names, args.days)
    except (CertificateError, OSError) as problem:
        return fail("certs", problem, 1)
    print(f"ca           {made.ca}")
    print(f"certificate  {made.certificate}, for {', '.join(args.host)}, until {made.until:%Y-%m-%d}")
    print(f"key          {made.key}")
    return 0
