"""The log tells if the publisher removes or replaces a slice that another program wrote."""

import copy

import pytest
import structlog

from dra_core.model.slices import Nodes
from dra_driver.publishing.conflicts import MARK
from dra_testing.driver.publisher_in_memory import PublisherInMemory, pool


@pytest.fixture
def harness():
    return PublisherInMemory(node=None)


def shared(name, *devices):
    return pool(name, *devices, nodes=Nodes.ALL)


def publish_as_another_program(harness, published):
    harness.publish(published)
    for item in harness.api.items.values():
        del item["metadata"]["annotations"][MARK]
    harness.start()


def warnings_of(harness, *pools):
    with structlog.testing.capture_logs() as lines:
        harness.publish(*pools)
        harness.relist()
        harness.run_for(60)
    return [(line["event"], line["pool"]) for line in lines if line["log_level"] == "warning"]


def test_the_log_names_the_pool_of_a_deleted_slice(harness):
    publish_as_another_program(harness, shared("theirs", "a"))
    warnings = warnings_of(harness, shared("ours", "b"))
    assert warnings == [("slice of another program deleted", "theirs")]


def test_the_log_names_the_pool_of_an_overwritten_slice(harness):
    publish_as_another_program(harness, shared("both", "a"))
    warnings = warnings_of(harness, shared("both", "a", "b"))
    assert warnings == [("slice of another program overwritten", "both")]


def test_deleting_an_own_slice_is_no_warning(harness):
    harness.publish(shared("old", "a"))
    harness.start()
    assert warnings_of(harness, shared("new", "b")) == []
    assert [item["spec"]["pool"]["name"] for item in harness.api.items.values()] == ["new"]


def test_a_program_that_keeps_writing_does_not_flood_the_log(harness):
    publish_as_another_program(harness, shared("theirs", "a"))
    theirs = copy.deepcopy(harness.api.items)
    lines = []
    for number in range(20):
        harness.api.items |= copy.deepcopy(theirs)
        lines += warnings_of(harness, shared("ours", f"b{number}"))
    assert lines == [("slice of another program deleted", "theirs")] * 5
