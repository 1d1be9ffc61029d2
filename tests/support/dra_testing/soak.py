"""The size of long runs. A test that reads ``FACTOR`` carries ``pytest.mark.soak``."""

import os

#: How many times its ordinary number of random cases, or seconds, a test takes.
FACTOR = int(os.environ.get("DRAGOMAN_SOAK") or 1)
