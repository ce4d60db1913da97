"""Waits for conditions."""

from rig import within

# How many seconds anything may take that should happen at once. Only a row that fails waits this long.
PATIENCE = 30


def eventually(condition, what, seconds=PATIENCE):
    """Waits until `condition` is true. `what` describes it for the failure, and may be a function."""
    has_held = within(seconds, condition, 0.05)
    assert has_held, f"waited {seconds} s until {what() if callable(what) else what}"
