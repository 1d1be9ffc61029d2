"""The size of long runs. A test that uses this module carries ``pytest.mark.soak``."""

import os

#: How many times its ordinary number of random cases, or seconds, a test takes.
FACTOR = int(os.environ.get("DRAGOMAN_SOAK") or 1)


def cases(quick: int, long: int) -> int:
    """For costly cases: ``quick`` in an ordinary run, ``FACTOR`` times ``long`` in a long one."""
    return long * FACTOR if "DRAGOMAN_SOAK" in os.environ else quick
