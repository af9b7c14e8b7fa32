"""Facts about the running program: its name, and whether it exits with a failure."""

from __future__ import annotations

import functools
import sys
import threading
from pathlib import Path
from typing import Any, NoReturn

_exit_code: object = None


def program_name() -> str | None:
    """Return the name of the main script or module. Directories differ between machines, so they are left out."""
    file = getattr(sys.modules.get("__main__"), "__file__", None)
    if not file:
        return None
    path = Path(file)
    return path.parent.stem if path.stem == "__main__" else path.stem


def watch_exit() -> None:
    """Record the argument of `sys.exit`, which Python shows to no handler of `atexit`."""
    original = sys.exit

    @functools.wraps(original)
    def recording_exit(code: Any = None, /) -> NoReturn:
        global _exit_code
        if threading.current_thread() is threading.main_thread():
            _exit_code = code
        original(code)

    sys.exit = recording_exit


def has_failed() -> bool:
    """Return whether the program is ending with an uncaught exception, or with an exit code other than 0."""
    is_uncaught = isinstance(getattr(sys, "last_value", None), Exception) and not hasattr(sys, "ps1")
    return is_uncaught or _exit_code not in (None, 0)
