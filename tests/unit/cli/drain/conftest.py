import pytest

from dra_cli.commands.drain import drain
from dra_cli.commands.repair import repair
from dra_testing.operator.drain_commands import DrainCommands, board


@pytest.fixture
def lab(embedded_api, tmp_path, monkeypatch):
    """Two boards with two regions each. The commands do not wait for an operator."""
    monkeypatch.setattr(drain, "follow", lambda *_, **__: 0)
    monkeypatch.setattr(repair, "follow", lambda *_: 0)
    made = DrainCommands(embedded_api, tmp_path)
    made.publish(*board("b0"), *board("b1"))
    return made
