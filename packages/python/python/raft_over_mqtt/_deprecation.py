"""Marks a call as deprecated for editors and type checkers, without a warning or a dependency at run time."""

from typing import TYPE_CHECKING

__all__ = ["deprecated"]

if TYPE_CHECKING:
    from typing_extensions import deprecated
else:

    def deprecated(_message):
        """Leave the function as it is."""
        return lambda function: function
