"""Measures work in ways that do not depend on the speed of the processor."""

import sys
import time


def steps(action):
    """Counts the calls, lines and loop iterations of Python that ``action`` runs in this thread."""
    count = 0

    def trace(*_):
        nonlocal count
        count += 1
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        action()
    finally:
        sys.settrace(before)
    return count


def cpu_ratio(action, reference):
    """Returns how many times as much CPU time ``action`` takes as ``reference``.

    This is for work inside C, such as a regular expression, which :func:`steps` cannot see.
    """
    return _cpu_seconds(action) / _cpu_seconds(reference)


def _cpu_seconds(action):
    """The best of three rounds, each of which is long enough for a coarse clock."""
    rounds = []
    for _ in range(3):
        calls = 0
        began = time.thread_time()
        while not calls or time.thread_time() - began < 0.01:
            action()
            calls += 1
        rounds.append((time.thread_time() - began) / calls)
    return min(rounds)
