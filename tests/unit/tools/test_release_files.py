"""What can be checked of the workflows without running them."""

import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]


def test_actions_are_pinned_by_commit():
    text = "".join(file.read_text() for file in (ROOT / ".github" / "workflows").iterdir())
    used = re.findall(r"uses: (?!\./)(.*)", text)
    assert used
    assert [one for one in used if not re.fullmatch(r"\S+@[0-9a-f]{40} # v[\d.]+", one)] == []
