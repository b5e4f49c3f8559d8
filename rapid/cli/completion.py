"""``rapid completion``: prints a completion script for a shell."""

import argparse

from rapid.cli.failure import fail

SHELLS = ("bash", "zsh", "tcsh")


def configure(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``rapid completion``."""
    parser.description = (
        "Print a script with which a shell completes 'rapid', its commands and their options. For bash, in"
        ' ~/.bashrc: eval "$(rapid completion bash)". For zsh, in a directory of $fpath: rapid'
        " completion zsh > _rapid. Needs the extra 'cli'."
    )
    parser.epilog = "Exit status: 0, or 1 when the extra 'cli' is not installed."
    parser.add_argument("shell", choices=SHELLS, help="the shell to complete for")


def run(args: argparse.Namespace) -> int:
    """Print the completion script for ``args.parser``, the parser of all commands. Return the exit status."""
    try:
        import shtab
    except ModuleNotFoundError as missing:
        if missing.name != "shtab":
            raise
        return fail(
            "completion", "the package 'shtab' is not installed; pip install 'rapid-membership[cli]'", 1
        )
    print(shtab.complete(args.parser, shell=args.shell))
    return 0
