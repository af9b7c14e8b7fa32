"""Passes log lines to `logging`, and prints warnings if the program has configured none."""

from __future__ import annotations

import contextlib
import logging
import sys

_logger = logging.getLogger("raft_over_mqtt")

_LEVELS = {"info": logging.INFO, "warn": logging.WARNING, "error": logging.ERROR}


def log_line(line: str, level: str, warning: str | None) -> None:
    """Log a line. Without a handler, print `warning` on stderr if there is one."""
    if _logger.hasHandlers():
        _logger.log(_LEVELS[level], "%s", line)
    elif warning and sys.stderr and _logger.isEnabledFor(_LEVELS[level]):
        # A closed stderr must not end the node's events.
        with contextlib.suppress(OSError, ValueError):
            sys.stderr.write(f"raft-over-mqtt: {warning}\n")
