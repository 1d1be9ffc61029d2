"""Golden answers: expressions with the answers of cel-go, in ``tests/data/cel``.

::

    python -m dra_testing.cel.golden_answers           # update the files (needs Go)
    python -m dra_testing.cel.golden_answers --check   # only print what would change

Every line of the ``.jsonl`` files is a question and its answer::

    {"id": "s-1", "kind": "selector", "expression": "true", "device": "device-3",
     "expect": {"match": true}, "cost": 0, "maxCost": 0, "outputType": "bool"}

``device`` is a name in ``devices.json``; :func:`read` replaces the name by the device. A line
without ``kind`` is a selector, a line without ``device`` is about the device ``full``.

``expect`` has one of ``match``, ``attribute``, ``evalError``, ``compileError`` (every error as
``line:column: text``, or the text) and ``panic``. There is no ``expect`` if cel-go needs more than
3 s for the evaluation. If the cost varies, because cel-go visits maps in random order, the line has
``costs`` instead of ``cost``: the lowest and the highest cost that were seen. If the estimate
failed, the line has ``estimateError`` instead of ``maxCost``. ``env`` belongs to the question.
"""

from __future__ import annotations

import itertools
import json
import random
import re
import sys
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from dra_testing.cel.answer_counts import kind_of
from dra_testing.cel.costly_expressions import estimated_exactly, near_limit, running_exactly
from dra_testing.cel.go_oracle import Oracle
from dra_testing.cel.hostile_expressions import edges, pairs
from dra_testing.cel.random_devices import FULL, Device, a_device
from dra_testing.cel.random_expressions import Sample, derived, selectors
from testcluster.repository import TEST_DATA

JSON = dict[str, Any]
FOLDER = TEST_DATA / "cel"
SEED = 1037
LONGEST = 1200
"""Characters of an expression; the deeply nested ones are made when they are needed."""
REPEAT = 200
#: Cases of ``cases.json`` whose cost varies, because cel-go iterates over a map in random order.
RANDOM_ORDER = frozenset(("x-domain-macro", "x-exists-on-map-values", "x-transformlist-over-attrs"))


def devices(rng: random.Random) -> dict[str, Device]:
    return {"full": FULL} | {f"device-{n}": a_device(rng) for n in range(24)}


def _questions(samples: Iterable[Sample], prefix: str, named: dict[str, Device]) -> Iterator[JSON]:
    """Lines of a file, each expression once."""
    names = {id(device): name for name, device in named.items()}
    seen: set[str] = set()
    for sample in samples:
        expression = sample.question["expression"]
        if expression in seen or len(expression) > LONGEST:
            continue
        seen.add(expression)
        device = names[id(sample.question["device"])]
        yield {**sample.question, "id": f"{prefix}-{len(seen)}", "device": device}


def _line(kind: str, number: str, expression: str, **more: object) -> JSON:
    return {"id": number, "kind": kind, "expression": expression, "device": "full", **more}


def files(oracle: Oracle) -> dict[str, list[JSON]]:
    """The questions of every file, without answers."""
    rng = random.Random(SEED)
    named = devices(rng)
    pool = list(named.values())
    random_ones = list(_questions(selectors(rng, pool, 1580), "s", named))[:1500]
    costly = list(near_limit(oracle, random.Random(SEED), 500))
    exact = [*estimated_exactly(oracle, costly), *running_exactly(oracle)]
    found = {
        f"selectors-{number + 1}": random_ones[number * 500 : number * 500 + 500]
        for number in range(3)
    }
    found["derived"] = list(_questions(derived(rng, pool, 330), "d", named))[:300]
    found["near-limit"] = [
        _line("selector", f"{name}-{number}", text)
        for number, (name, text, _) in enumerate([*costly, *exact])
    ]
    found["edges"] = [_line("selector", f"edge-{n}", text) for n, text in enumerate(edges())]
    found["pairs"] = [_line("selector", f"pair-{n}", text) for n, text in enumerate(pairs())]
    found["environments"] = list(_in_all_environments())
    return found


def _in_all_environments() -> Iterator[JSON]:
    """Expressions whose result depends on the version and the feature gates of the API server.

    They are those of the file itself: to add one, add a line with it, and update the files.
    """
    known = list(read("environments"))
    choices = itertools.product(("new", "stored"), (False, True), (False, True))
    for place, (stage, capacity, lists) in enumerate(choices):
        env = {"type": stage, "consumableCapacity": capacity, "listTypeAttributes": lists}
        for kind in ("selector", "derived"):
            texts = dict.fromkeys(line["expression"] for line in known if line["kind"] == kind)
            for number, text in enumerate(texts):
                yield _line(kind, f"env-{place}-{number}", text, env=env)


def answered(
    oracle: Oracle, asked: Sequence[JSON], named: dict[str, Device], *, deadline: float = 10
) -> list[JSON]:
    """The lines with their answers, without those whose value varies."""
    full = [{**line, "device": named[line["device"]]} for line in asked]
    answers = oracle.ask(full, repeat=REPEAT, deadline=deadline)
    found = []
    for line, answer in zip(asked, answers, strict=True):
        outcomes = [answer, *answer.get("others", ())]
        values = {json.dumps(_expected(outcome)) for outcome in outcomes}
        if len(values - {"null"}) <= 1:
            found.append(line | _outcome(answer, outcomes))
    return found


def _expected(answer: JSON) -> JSON | None:
    kind = kind_of(answer)
    if kind == "compileError":
        errors = re.findall(r"ERROR: <input>:(.*)", answer[kind])
        return {kind: "\n".join(errors) or answer[kind]}
    if kind == "evalError" and "operation interrupted" in answer[kind]:
        return None
    return {kind: answer[kind]}


def _outcome(answer: JSON, outcomes: list[JSON]) -> JSON:
    # None if only one of the evaluations was interrupted.
    expected = min((_expected(outcome) for outcome in outcomes), key=lambda e: e is not None)
    costs = sorted({outcome["cost"] for outcome in outcomes if "cost" in outcome})
    result: JSON = {} if expected is None else {"expect": expected}
    if len(costs) > 1:
        result["costs"] = [costs[0], costs[-1]]
    elif costs and expected is not None:
        result["cost"] = costs[0]
    for key in ("maxCost", "estimateError", "outputType"):
        if key in answer:
            result[key] = answer[key]
    return result


def make(oracle: Oracle, *, deadline: float) -> dict[str, str]:
    """The text of every file. An evaluation longer than ``deadline`` seconds gets no answer."""
    named = devices(random.Random(SEED))
    rows = (f"{json.dumps(name)}: {_text(device)}" for name, device in named.items())
    texts = {"devices.json": "{\n" + ",\n".join(rows) + "\n}\n"}
    for name, asked in files(oracle).items():
        done = answered(oracle, asked, named, deadline=deadline)
        texts[f"{name}.jsonl"] = "".join(f"{_text(_short(line))}\n" for line in done)
    return texts


_USUAL = {"kind": "selector", "device": "full"}


def _short(line: JSON) -> JSON:
    """Without default values."""
    return {key: value for key, value in line.items() if _USUAL.get(key) != value}


def _text(value: object) -> str:
    """One line; characters that cannot be printed are escaped."""
    text = json.dumps(value, ensure_ascii=False, separators=(",", ":"))
    return "".join(c if c.isprintable() else json.dumps(c)[1:-1] for c in text)


def lines(text: str) -> list[JSON]:
    """The lines of a file with their default values."""
    return [_USUAL | json.loads(line) for line in text.split("\n") if line]


def read(name: str) -> Iterator[JSON]:
    """The lines of a file with their devices."""
    named = json.loads((FOLDER / "devices.json").read_text("utf-8"))
    for line in lines((FOLDER / f"{name}.jsonl").read_text("utf-8")):
        yield line | {"device": named[line["device"]]}


def names() -> list[str]:
    return sorted(path.stem for path in FOLDER.glob("*.jsonl"))


def shared_cases(oracle: Oracle) -> list[str]:
    """Cases of ``cases.json`` with a different answer. A cost can be any that the oracle
    returns.
    """
    content = json.loads((FOLDER / "cases.json").read_text("utf-8"))
    asked = [
        {
            "id": case["id"],
            "kind": case["kind"],
            "expression": case["expression"],
            "device": content["devices"][case["device"]],
        }
        for case in content["cases"]
    ]
    found = []
    for case, answer in zip(content["cases"], oracle.ask(asked, repeat=REPEAT), strict=True):
        outcomes = [answer, *answer.get("others", ())]
        same = any(
            case["expect"].items() <= outcome.items() and case.get("cost") == outcome.get("cost")
            for outcome in outcomes
        )
        if not same or case.get("outputType") != answer.get("outputType"):
            found.append(f"cases.json: {case['id']}")
    return found


def differences(texts: dict[str, str]) -> list[str]:
    """Differences from the committed files, except for costs that vary."""
    found = []
    for name, text in texts.items():
        path = FOLDER / name
        old = path.read_text("utf-8") if path.exists() else ""
        if name.endswith(".json"):
            found += [name] if old != text else []
            continue
        new_lines = {line["id"]: line for line in lines(text)}
        old_lines = {line["id"]: line for line in lines(old)}
        for key in [*old_lines, *(key for key in new_lines if key not in old_lines)]:
            before = old_lines.get(key)
            if _fixed(before, before) != _fixed(new_lines.get(key), before):
                found.append(f"{name}: {key}")
    return found


def _fixed(line: JSON | None, old: JSON | None) -> JSON | None:
    """The parts that must not change: without costs that vary, and answers that took too long."""
    if line is None or old is None:
        return line
    left_out = {"costs"} if "expect" in old else {"costs", "cost", "expect"}
    return {key: value for key, value in line.items() if key not in left_out}


def main(arguments: Sequence[str]) -> int:
    oracle = Oracle.build()
    check = "--check" in arguments
    texts = make(oracle, deadline=10 if check else 3)
    changed = differences(texts)
    print("\n".join(f"changed: {what}" for what in changed[:50]) or "nothing changed")  # noqa: T201
    if check:
        return 1 if changed else 0
    for name in {what.split(":")[0] for what in changed}:
        (FOLDER / name).write_text(texts[name], encoding="utf-8")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
