"""Recognizes the two processes of a development server that reloads the application after each edit.

The *supervisor* imports the application once, and then only restarts the process that serves it. A member
that was started by that import keeps running the code of that time.
"""

from __future__ import annotations

import os
import signal

_VARIABLES = {
    "werkzeug._reloader": "WERKZEUG_RUN_MAIN",
    "django.utils.autoreload": "RUN_MAIN",
    "uvicorn.supervisors.basereload": "",
}
"""Each reloader's module, and the variable that marks its serving process if the module runs there too."""
REMEDY = (
    "start the member only in the serving process: in Flask if werkzeug.serving.is_running_from_reloader(),"
    " in Django's wsgi.py, or in the lifespan of an ASGI application"
)


def is_supervisor() -> bool:
    """Return whether this process has become a supervisor. Any thread may ask.

    The import cannot tell, because ``app.run(debug=True)`` comes later. But each reloader takes SIGTERM.
    """
    # in older Pythons the public function calls the handler's repr(), which is code of the application
    handler = getattr(signal, "_signal", signal).getsignal(signal.SIGTERM)
    variable = _VARIABLES.get(getattr(handler, "__module__", ""))
    return variable is not None and os.environ.get(variable) != "true"


def is_supervised() -> bool:
    """Return whether the reloader of Flask or Django has started this process."""
    return any(os.environ.get(variable) == "true" for variable in _VARIABLES.values())
