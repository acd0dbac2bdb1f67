"""Runs generated scenarios on Isthmus and on a peer, and compares what clients observe.

A driver is the package `differential.PEER`, with:

    scenarios()             a Hypothesis strategy of JSON values
    peer(directory)         context managers that yield `run(scenario, patience)`
    isthmus(directory)
    INTENDED                {ID in intended.toml: function(scenario, theirs, ours)}

`run` returns the observations in the order in which they were made, as {label: JSON value}. It
multiplies its waits by `patience`, and leaves nothing behind that a later scenario could observe. It
raises `NotComparable` to discard the scenario. A function of INTENDED edits the two sets of
observations in place to remove one listed difference, and nothing else.
"""


class NotComparable(Exception):
    """For example, the peer rejects the configuration, or the plan does not call it the same."""
