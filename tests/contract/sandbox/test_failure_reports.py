"""The pytest plugin shows a driver's exception once, as Python prints it."""

import os
import re
import subprocess
import sys

import pytest
import structlog

from dra_sandbox import log_excerpts
from testcluster.repository import REPOSITORY

#: Before 25.4, structlog logs an ExceptionGroup without its members.
LOGS_MEMBERS = "exceptions" in structlog.tracebacks.Stack.__dataclass_fields__

DRIVER = """
from dra_driver import api

class Broken:
    SUMMARY, DRIVER_NAME, OPTIONS = "broken", "broken.example.com", ()

    def __init__(self, context):
        self.node = context.node_name

    def pools(self):
        return [api.Pool(self.node, (api.Device("d0"),))]

    def prepare(self, claim, results):
        raise TypeError("the slip")

    def unprepare(self, claim, results):
        pass
"""
TEST = """
from broken import Broken
from dra_testing.objects import builders, pods

def test_it(dra_sandbox):
    dra_sandbox.run_driver("node-1", Broken)
    claim = builders.claim("c", builders.request("r", "any"))
    pod = pods.sleeping_pod("p", {"c": {"resourceClaimName": "c"}}, {"main": ["c"]})
    dra_sandbox.apply(builders.device_class("any", "broken.example.com"), claim, pod)
    log = "Broken-driver-node-1"
    dra_sandbox.wait("three attempts", lambda: dra_sandbox.log(log).count("the slip") >= 3)
    assert False
"""
#: Logs an exception with a cause three times, and then more lines than a report has.
LOGGING = """
import structlog
from dra_service.process import logs
logs.configure("info", "json")
for slot in range(3):
    try:
        try:
            {}["slot"]
        except KeyError as error:
            raise RuntimeError(f"no slot {slot}") from error
    except RuntimeError:
        structlog.get_logger().exception("failed")
for number in range(50):
    structlog.get_logger().info("line", number=number)
"""
#: Logs nested TaskGroups for each of its arguments. Three tasks fail with the argument's error.
TASK_GROUPS = """
import asyncio, builtins, sys, structlog
from dra_service.process import logs
logs.configure("info", "json")
async def flash(kind, text):
    raise getattr(builtins, kind)(text)
async def together(*calls):
    async with asyncio.TaskGroup() as group:
        for call in calls:
            group.create_task(call)
for error in sys.argv[1:]:
    try:
        asyncio.run(together(together(*(flash(*error.split(": ")) for _ in range(3)))))
    except Exception:
        structlog.get_logger().exception("failed")
"""


@pytest.mark.slow
def test_a_failed_test_shows_one_traceback_and_a_count(tmp_path):
    (tmp_path / "broken.py").write_text(DRIVER)
    (tmp_path / "test_broken.py").write_text(TEST)
    environment = {k: v for k, v in os.environ.items() if not k.startswith("PYTEST_")}
    tests = REPOSITORY / "tests"
    folders = (tmp_path, tests / "support", tests / "cluster")
    environment["PYTHONPATH"] = os.pathsep.join(map(str, folders))
    command = [sys.executable, "-m", "pytest", "-q", "test_broken.py"]
    done = subprocess.run(
        command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False
    )
    log = done.stdout.partition("Log of Broken-driver-node-1")[2].partition("Log of sandbox")[0]
    assert log.count("TypeError: the slip") == 1, done.stdout
    assert 'broken.py", line 14, in prepare\nTypeError' in log
    assert int(re.search(r"This exception was raised (\d+) times", log)[1]) >= 3
    assert '"frames"' not in log


def test_causes_and_the_last_message_are_shown_however_long_the_log_is():
    done = subprocess.run(
        [sys.executable, "-c", LOGGING], capture_output=True, text=True, check=True
    )
    text = log_excerpts.readable(f"{done.stderr}not JSON\n5\n")
    assert text.count('"event": "line"') == 38
    assert "not JSON\n5\n" in text
    assert "KeyError: 'slot'\n\nThe above exception was the direct cause" in text
    assert text.endswith(
        "RuntimeError: no slot 0\n"
        "This exception was raised 3 times. The last time, it was RuntimeError: no slot 2"
    )


def report_of_task_groups(*errors):
    command = [sys.executable, "-c", TASK_GROUPS, *errors]
    done = subprocess.run(command, capture_output=True, text=True, check=True)
    return log_excerpts.readable(done.stderr)


def test_equal_members_of_an_exception_group_are_shown_once():
    text = report_of_task_groups("OSError: no firmware", "OSError: no firmware")
    assert text.endswith("This exception was raised 2 times.")
    if LOGS_MEMBERS:
        assert text.count("in flash\n  |   | OSError: no firmware") == 1


def test_groups_with_other_members_are_shown_too():
    text = report_of_task_groups("OSError: no firmware", "ValueError: bad slot", "OSError: busy")
    if LOGS_MEMBERS:
        assert "| ValueError: bad slot" in text
        assert re.search("raised 2 times. The last time, it was .*OSError: busy", text)
    else:
        assert text.count("\nExceptionGroup: ") == 1
        assert text.endswith("This exception was raised 3 times.")
