"""The events of ``--handlers`` do not stay in the operator's memory."""

import contextlib
import os
import signal
import sys

import pytest

from dra_testing.api.fault_proxy import FaultProxy
from dra_testing.operator.operator_process import Operator
from dra_testing.programs import process_figures
from testcluster import kubeconfig
from testcluster.polling import wait_for

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(sys.platform != "linux", reason="needs /proc"),
]

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
CRDS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
TOTAL_BYTES = 200 * 10**6
#: A slow handler may fall behind by so many bytes.
BATCH_BYTES = 4 * 10**6

FILTERED = """
import asyncio, kopf, structlog

@kopf.on.event("configmaps", labels={"last": "yes"})
async def seen(labels, **_):
    structlog.get_logger().info(f"seen {labels['change']}")
"""
SLOW = """
@kopf.on.event("configmaps")
async def work(**_):
    await asyncio.sleep(0.3)
"""
BLOCKING = """
import time

@kopf.on.startup()
def configure(settings, **_):
    settings.watching.inactivity_timeout = 3

@kopf.on.event("configmaps")
async def block(labels, **_):
    structlog.get_logger().info("handled", change=int(labels["change"]))
    if labels["change"] == "5":
        time.sleep(4)
"""
CREATING = """
import time

@kopf.on.create("configmaps", labels={"new": "yes"})
def created(name, **_):
    structlog.get_logger().info("created", map=name)

@kopf.on.event("configmaps")
async def block(**_):
    time.sleep(0.1)
"""
OF_A_LATER_CRD = """
import kopf, structlog

@kopf.on.event("example.com", "laters")
async def later(**_):
    structlog.get_logger().info("seen a later kind")
"""
OWN_LOGIN = """
@kopf.on.login()
def log_in(**_):
    return kopf.ConnectionInfo(server="URL")
"""


@contextlib.contextmanager
def running_operator(api, folder, source, objects, size):
    handlers = folder / "handlers.py"
    handlers.write_text(source.replace("URL", api.url))
    for number in range(objects):
        metadata = {"name": f"map-{number}", "labels": {"change": "0", "last": "yes"}}
        api.ok("POST", CONFIG_MAPS, {"metadata": metadata, "data": {"a": "x" * size}})
    flags = ("--mode=observe", "--no-leader-election", f"--handlers={handlers}")
    account = kubeconfig.write(folder / "config", api.url)
    with Operator(None, folder / "log", *flags, account=account) as operator:
        operator.wait_synced()
        operator.wait_for("seen 0", timeout=60)
        yield operator


def change(api, numbers, objects):
    """The filter accepts only the last change. Returns what the handler logs for it."""
    for number in numbers:
        labels = {"change": str(number), "last": "yes" if number == numbers[-1] else "no"}
        api.ok("PATCH", f"{CONFIG_MAPS}/map-{number % objects}", {"metadata": {"labels": labels}})
    return f"seen {numbers[-1]}"


@pytest.mark.parametrize(
    ("more", "objects", "size"),
    [("", 1, 100_000), (OWN_LOGIN, 1, 900_000), (SLOW, 10, 400_000)],
    ids=["filtered", "own login", "slow handler"],
)
def test_changes_of_large_objects_add_little_memory(embedded_api, tmp_path, more, objects, size):
    batch = BATCH_BYTES // size
    with running_operator(embedded_api, tmp_path, FILTERED + more, objects, size) as operator:
        before = process_figures.memory(operator.pid)
        for first in range(1, TOTAL_BYTES // size, batch):
            last = change(embedded_api, range(first, first + batch), objects)
            operator.wait_for(last, timeout=60)
        assert process_figures.peak(operator.pid) - before < 40


@pytest.mark.parametrize("objects", [1, 3])
def test_a_burst_of_changes_is_read_at_the_pace_of_kopf(embedded_api, tmp_path, objects):
    with running_operator(embedded_api, tmp_path, FILTERED, objects, 150_000) as operator:
        operator.wait_for(change(embedded_api, [1], objects), timeout=60)
        before = process_figures.memory(operator.pid)
        os.kill(operator.pid, signal.SIGSTOP)
        try:
            last = change(embedded_api, range(2, 900), objects)
        finally:
            os.kill(operator.pid, signal.SIGCONT)
        operator.wait_for(last, timeout=60)
        assert process_figures.peak(operator.pid) - before < 40


def test_a_watch_that_times_out_during_a_burst_continues_in_order(embedded_api, tmp_path):
    with running_operator(embedded_api, tmp_path, FILTERED + BLOCKING, 1, 40_000) as operator:
        operator.wait_for(change(embedded_api, [1], 1), timeout=60)
        os.kill(operator.pid, signal.SIGSTOP)
        try:
            change(embedded_api, range(2, 20), 1)
        finally:
            os.kill(operator.pid, signal.SIGCONT)
        operator.wait_for("handled", 20, timeout=60)
        change(embedded_api, [20], 1)
        operator.wait_for("handled", 21, timeout=60)
        assert [item["change"] for item in operator.events("handled")] == list(range(21))


def test_a_burst_of_small_changes_does_not_repeat_on_create(embedded_api, tmp_path):
    with running_operator(embedded_api, tmp_path, FILTERED + CREATING, 1, 10) as operator:
        operator.wait_for(change(embedded_api, [1], 1), timeout=60)
        os.kill(operator.pid, signal.SIGSTOP)
        try:
            metadata = {"name": "new", "labels": {"new": "yes"}}
            embedded_api.ok("POST", CONFIG_MAPS, {"metadata": metadata})
            for value in "ab":
                embedded_api.ok("PATCH", f"{CONFIG_MAPS}/new", {"data": {"a": value}})
            last = change(embedded_api, range(2, 120), 1)
        finally:
            os.kill(operator.pid, signal.SIGCONT)
        operator.wait_for(last, timeout=120)
        assert [item["map"] for item in operator.events("created")] == ["new"]


def crd(kind, description=""):
    plural = f"{kind.lower()}s"
    schema = {"openAPIV3Schema": {"type": "object", "description": description}}
    spec = {
        "group": "example.com",
        "scope": "Cluster",
        "names": {"kind": kind, "plural": plural},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
    }
    return {"metadata": {"name": f"{plural}.example.com"}, "spec": spec}


def test_large_crds_add_little_memory_and_a_later_one_starts_its_handler(embedded_api, tmp_path):
    """The proxy enlarges the CRDs to 60 MB in all, as those of a cloud provider are."""
    for number in range(100):
        embedded_api.ok("POST", CRDS, crd(f"Kind{number}", "MARK"))
    handlers = tmp_path / "handlers.py"
    handlers.write_text(OF_A_LATER_CRD)
    flags = ("--mode=observe", "--no-leader-election", f"--handlers={handlers}")
    account = kubeconfig.write(tmp_path / "config", embedded_api.url)
    with contextlib.closing(FaultProxy(account, tmp_path)) as proxy:
        proxy.rewrite = lambda answer: answer.replace(b"MARK", b"x" * 600_000)

        def watches_crds():
            return any(call.watch and call.path == CRDS for call in list(proxy.calls))

        with Operator(None, tmp_path / "log", *flags, account=proxy.kubeconfig) as operator:
            wait_for("kopf has listed the CRDs", watches_crds, 60)
            embedded_api.ok("POST", CRDS, crd("Later"))
            embedded_api.ok("POST", "/apis/example.com/v1/laters", {"metadata": {"name": "a"}})

            operator.wait_for("seen a later kind", timeout=60)
            assert process_figures.peak(operator.pid) < 160
