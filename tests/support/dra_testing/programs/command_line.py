"""Runs ``dra``, and writes the files that it reads."""

from __future__ import annotations

import io
import json
import subprocess
import sys
from pathlib import Path
from typing import Any, NamedTuple
from unittest import mock

from dra_cli import app
from testcluster.repository import TEST_DATA

CASES = TEST_DATA / "cli"
VENDORS = CASES.with_name("vendors")


class Result(NamedTuple):
    status: int
    out: str
    err: str

    @property
    def rows(self) -> list[str]:
        return [" ".join(line.split()) for line in self.out.splitlines()]

    def json(self) -> Any:
        return json.loads(self.out)


def dra(*arguments: object, stdin: str | bytes = b"", process: bool = False) -> Result:
    """Runs ``dra`` in the process of the test, which is many times quicker than starting it.

    With ``process`` it starts the program, as a test of limits of time or memory has to.
    """
    words = [str(argument) for argument in arguments]
    if process:
        command = [sys.executable, "-m", "dra_cli", *words]
        done = subprocess.run(command, input=_bytes(stdin), capture_output=True, check=False)
        return Result(done.returncode, done.stdout.decode(), done.stderr.decode())
    buffers = io.BytesIO(_bytes(stdin)), io.BytesIO(), io.BytesIO()
    given, out, err = (io.TextIOWrapper(item, "utf-8", write_through=True) for item in buffers)
    with mock.patch.multiple(sys, stdin=given, stdout=out, stderr=err):
        status = app.main(words)
    return Result(status, buffers[1].getvalue().decode(), buffers[2].getvalue().decode())


def doctor(kubeconfig: Path, about: str = "") -> Result:
    """The report of ``dra doctor`` as JSON. Asserts that a snapshot gives the same findings.

    On a cluster that other tests change, only those with ``about`` in their object are compared.
    """
    command = ("doctor", "--min-age=0", "-o", "json")
    live = dra(*command, "--kubeconfig", kubeconfig)
    saved = dra(*command, "-f", "-", stdin=dra("snapshot", "--kubeconfig", kubeconfig).out)

    def findings(result: Result) -> list[tuple[str, ...]]:
        own = (item for item in result.json()["findings"] if about in item["object"])
        return sorted((item["code"], item["object"], item["fix"]) for item in own)

    assert findings(saved) == findings(live), (saved, live)
    return live


def _bytes(text: str | bytes) -> bytes:
    return text.encode() if isinstance(text, str) else text


def write(file: Path, *objects: Any) -> Path:
    file.parent.mkdir(parents=True, exist_ok=True)
    texts = (item if isinstance(item, str) else json.dumps(item, indent=1) for item in objects)
    file.write_text("\n---\n".join(texts))
    return file
