"""Runs the oracle: the Go program in ``tests/oracle``, which evaluates CEL as Kubernetes does.

``tests/oracle/README.md`` describes questions, answers and trees. Tests use the fixture ``oracle``
and have the mark ``go``. The program is built when a test first needs it, and again after a change
of its sources, module files, flags or Go version. It is cached beside the builds of the test
cluster. ``python -m dra_testing.cel.go_oracle`` builds it if necessary and prints its path.
"""

from __future__ import annotations

import json
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import pytest

from testcluster import build
from testcluster.errors import ClusterError, Unavailable
from testcluster.progress import Progress
from testcluster.repository import REPOSITORY

SOURCE = REPOSITORY / "tests/oracle"
#: The version of k8s.io/dynamic-resource-allocation that answers.
VERSION = "0.37.2"

JSON = dict[str, Any]


_TARGET = build.Target("cel-oracle", takes="about 2 minutes", folder=SOURCE)
#: Seconds for one run of the program.
_TIMEOUT: Final = 600


class OracleFailed(ClusterError):
    """The oracle failed or did not answer all questions."""


@dataclass(frozen=True, slots=True)
class Oracle:
    program: Path

    @classmethod
    def build(cls) -> Oracle:
        """Build the program if necessary. Raises ``Unavailable`` or ``BuildFailed``."""
        (program,) = build.provide(_TARGET, Progress()).iterdir()
        return cls(program)

    def ask(
        self, questions: Iterable[Mapping[str, Any]], *, repeat: int = 1, deadline: float = 10
    ) -> list[JSON]:
        """The answers, in order. With ``repeat`` an answer lists other results in ``others``.

        ``deadline`` is in seconds, for one evaluation.
        """
        flags = ["-repeat", str(repeat), "-deadline", f"{deadline}s"]
        return self._run(flags, list(questions))

    def estimates(self, questions: Iterable[Mapping[str, Any]]) -> list[JSON]:
        """The same without evaluation."""
        return self._run(["-estimate"], list(questions))

    def trees(
        self, expressions: Iterable[str], *, env: Mapping[str, Any] | None = None
    ) -> list[JSON]:
        """The checked tree of each expression, or its error and the parsed tree."""
        common = {} if env is None else {"env": env}
        return self._run(["-ast"], [{"expression": e, **common} for e in expressions])

    def declarations(self) -> list[JSON]:
        """All overloads in the environment of the scheduler."""
        return [json.loads(line) for line in self._start(["-declarations"], "").splitlines()]

    def bench(
        self, devices: Sequence[JSON], expressions: Sequence[str | JSON], *, rounds: int = 10
    ) -> JSON:
        """The time to compile, and evaluations per second on one thread."""
        with tempfile.NamedTemporaryFile("w", suffix=".json", encoding="utf-8") as file:
            json.dump({"devices": list(devices), "expressions": list(expressions)}, file)
            file.flush()
            result: JSON = json.loads(self._start(["-bench", str(rounds), file.name], ""))
        return result

    def _run(self, flags: list[str], questions: list[Mapping[str, Any]]) -> list[JSON]:
        text = "".join(json.dumps(question) + "\n" for question in questions)
        answers = [json.loads(line) for line in self._start(flags, text).split("\n") if line]
        if len(answers) != len(questions):
            raise OracleFailed(f"{len(answers)} answers to {len(questions)} questions")
        return answers

    def _start(self, flags: list[str], text: str) -> str:
        done = subprocess.run(
            [str(self.program), *flags],
            input=text,
            capture_output=True,
            encoding="utf-8",
            timeout=_TIMEOUT,
            check=False,
        )
        if done.returncode != 0:
            raise OracleFailed(
                f"{self.program} ended with {done.returncode}: {done.stderr[-2000:]}"
            )
        return done.stdout


@pytest.fixture(scope="session")
def oracle() -> Oracle:
    """Tests that use it are skipped without Go."""
    try:
        return Oracle.build()
    except Unavailable as reason:
        pytest.skip(str(reason))


def main() -> int:
    try:
        print(Oracle.build().program)  # noqa: T201
    except ClusterError as error:
        print(f"error: {error}", file=sys.stderr)  # noqa: T201
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
