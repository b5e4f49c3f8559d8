"""What differs between Linux, macOS and Windows in files, their locks and processes.

Elsewhere, a module that serves only some systems says so below its imports, with an assertion such as
``assert sys.platform != "win32" or not TYPE_CHECKING``. It can be imported everywhere, but mypy finds each
use of it that another system could reach.
"""

import sys


def name_system() -> str:
    """Return the name of this system, such as Linux, macOS or Windows."""
    return {"linux": "Linux", "darwin": "macOS", "win32": "Windows"}.get(sys.platform, sys.platform)
