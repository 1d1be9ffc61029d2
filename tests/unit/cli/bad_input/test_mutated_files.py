"""Properties of the commands for files that differ from valid ones in a few fields."""

import copy
import json
import os
import random
import re

import pytest

from dra_testing.objects.mutated_files import CLUSTER, WORKLOADS, places, with_nulls
from dra_testing.plugins.soak import cases
from dra_testing.programs.command_line import dra

pytestmark = pytest.mark.soak
SEED = int(os.environ["DRAGOMAN_SEED"])
OBJECTS = [*CLUSTER, *WORKLOADS]
COMMANDS = {
    "simulate": ("simulate",),
    "explain all": ("explain", "-A"),
    "explain by name": ("explain", "pod/w", "deployment/server", "job/batch"),
    "doctor": ("doctor",),
    "devices": ("devices",),
    "lint": ("lint",),
    "cel": ("cel", "device.attributes['gpu.example.com'].?index.orValue(0) == 1"),
}
PYTHON_WORDS = re.compile(r"object has no|object is not|NoneType|unhashable|'(str|dict|list)'")


def run(command, objects):
    """Each object is on a line of its own, so that nulls do not move the others."""
    return dra(*COMMANDS[command], "-f", "-", stdin="\n".join(map(json.dumps, objects)))


@pytest.mark.parametrize("command", COMMANDS)
def test_a_null_field_is_an_absent_field(command):
    plain = run(command, OBJECTS)
    assert plain.out or command == "lint"
    assert run(command, map(with_nulls, OBJECTS)) == plain
    chance = random.Random(SEED)
    for _ in range(cases(1, 5)):
        assert run(command, [with_nulls(item, chance) for item in OBJECTS]) == plain


def of_another_type(value, chance):
    if isinstance(value, list):  # with its first item, a dash was forgotten
        return chance.choice(["text", 5, True, {"a": "b"}, value[0]])
    if isinstance(value, dict):
        return chance.choice(["text", 1.5, True, [value]])
    return chance.choice([[value], {"a": value}])


def mutations(count):
    """Yields a command, the objects, the number of one of them, and a place in that one."""
    chance = random.Random(SEED)
    for _ in range(count):
        objects = copy.deepcopy(OBJECTS)
        numbered = [(n, place) for n, item in enumerate(objects) for place in places(item)]
        yield chance, chance.choice(list(COMMANDS)), objects, *chance.choice(numbered)


def test_a_wrong_type_that_makes_a_command_fail_is_named():
    named = 0
    for chance, command, objects, number, place in mutations(cases(40, 100)):
        if place.path == ("kind",) or command == "lint":
            continue  # that makes it another kind of object; lint has its own checks
        place.parent[place.key] = of_another_type(place.parent[place.key], chance)
        result = run(command, objects)
        if result.out or not result.status:
            continue
        message = result.err.splitlines()[-1]
        field = next(key for key in reversed(place.path) if isinstance(key, str))
        assert re.search(rf"standard input:{number + 1}\b", message), (command, place.path)
        assert objects[number]["kind"] in message, (command, place.path)
        assert field in message, (command, place.path)
        named += 1
    assert named


def test_no_run_ends_in_a_traceback_or_in_the_words_of_python():
    odd = ["", "text", 0, -1, 1.5, 10**30, True, None, [], [None], ["a"], {}, {"a": None}]
    for chance, command, objects, _, place in mutations(cases(30, 100)):
        if chance.random() < 0.2:
            del place.parent[place.key]
        else:
            place.parent[place.key] = chance.choice(odd)
        result = run(command, objects)
        assert not PYTHON_WORDS.search(result.out + result.err), (command, place.path)
        assert "dra lint" not in result.err, (command, place.path)
