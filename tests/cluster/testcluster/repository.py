"""The places in the checkout that tests read."""

from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[3]
MANIFESTS = REPOSITORY / "manifests"
TEST_DATA = REPOSITORY / "tests" / "data"
