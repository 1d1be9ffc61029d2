"""The NRI client of examples/cpus puts together reads, frames, and the parts of a list."""

import importlib
from pathlib import Path
from unittest.mock import MagicMock, Mock

import pytest

from dra_testing.api.pieces import Stream, single_bytes
from testcluster.repository import REPOSITORY


@pytest.fixture
def nri(monkeypatch):
    monkeypatch.syspath_prepend(REPOSITORY / "examples/cpus")
    module = importlib.import_module("cpus_driver.nri")
    monkeypatch.setattr(module, "socket", MagicMock())
    return module


def synchronize(nri, name, *, more):
    part = nri.pb.SynchronizeRequest(containers=[nri.pb.Container(id=name)], more=more)
    request = nri.pb.Request(method="Synchronize", payload=part.SerializeToString())
    body = request.SerializeToString()
    return nri.MESSAGE_HEADER.pack(len(body), 1, nri.REQUEST, 0) + body


def frame(nri, data, channel=1):
    return nri.FRAME_HEADER.pack(channel, len(data)) + data


def synchronized(nri, *connections):
    """Returns each list of containers that the plugin gets. A connection is a list of reads."""
    stream = Stream(piece for reads in connections for piece in (*reads, b""))
    nri.socket.socket().__enter__().recv = stream.read
    stopping = Mock(is_set=lambda: stopping.wait.call_count == len(connections))
    plugin = Mock(**{"synchronize.return_value": []})
    nri.Client(Path("unused"), "cpus", plugin, stopping).serve(lambda _: None)
    return [[item.id for item in call.args[0]] for call in plugin.synchronize.call_args_list]


@pytest.mark.parametrize("cut", [0, 3, 15, -1])
def test_a_message_can_span_reads_and_frames_with_another_channel_in_between(nri, cut):
    messages = synchronize(nri, "a", more=True) + synchronize(nri, "b", more=False)
    registered = frame(nri, nri.MESSAGE_HEADER.pack(0, 1, nri.RESPONSE, 0), nri.RUNTIME_CHANNEL)
    data = frame(nri, messages[:cut]) + registered + frame(nri, messages[cut:])
    for reads in [data], single_bytes(data), [data[:5], TimeoutError(), data[5:]]:
        assert synchronized(nri, reads) == [["a", "b"]], reads


def test_a_new_connection_keeps_nothing_of_one_that_broke_off(nri):
    old = frame(nri, synchronize(nri, "old", more=True))
    new = frame(nri, synchronize(nri, "new", more=False))
    assert synchronized(nri, [old, old[:12]], [new]) == [["new"]]
