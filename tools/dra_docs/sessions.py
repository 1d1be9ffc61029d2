"""Runs the commands of a page in one shell, as a reader would type them.

* A block ``sh`` has a command or a comment on each line. A command may have a text in ``<<EOF``.
* A block ``console`` has commands after ``$``, each followed by its output, if that is to be
  compared. ``…`` stands for any text.
* A block ``python`` or ``yaml`` whose first line is a comment with a file name is saved there.

A command must succeed, unless it ends with a comment such as ``# exit status 1``.
"""

from __future__ import annotations

import contextlib
import os
import re
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from markdown_it import MarkdownIt

from dra_docs import ROOT

#: Commands that change nothing. They are repeated until the cluster has reached the shown state.
_READS: Final = re.compile(r"(kubectl )?(dra (devices|explain|doctor)|get|logs)\b")
_ATTEMPTS: Final = 200
_COMMAND: Final = re.compile(r"^(?!#)(?:[^\n]*<<EOF\n.*?^EOF$|[^\n]+)", re.MULTILINE | re.DOTALL)
#: The environment exists and is in use, so make leaves it alone. Tests cannot run all tests,
#: and kind has a test of its own.
_MAKE: Final = """
make() {
  case "$1" in
    venv|demo) ;;
    test|kind-demo) set -- --dry-run "$@" ;;
    *) echo "make $1 is not run for a page: it may change more than the sandbox"; return 1 ;;
  esac
  command make --no-print-directory -C "$ROOT" VENV="$VENV" \\
    -o "$VENV/.runs" -o "$VENV/.installed" "$@"
}
"""


@dataclass(frozen=True)
class Step:
    """A command, and the heading of level 2 that it is under."""

    section: str
    command: str
    output: str = ""

    @property
    def status(self) -> int:
        found = re.search(r"# exit status (\d+)$", self.command)
        return int(found[1]) if found else 0

    def accepts(self, status: int, output: str) -> bool:
        pattern = ".*".join(map(re.escape, _words(self.output or "…").split("…")))
        return status == self.status and bool(re.fullmatch(pattern, _words(output), re.DOTALL))


def _words(text: str) -> str:
    return "\n".join(" ".join(line.split()) for line in text.strip().splitlines())


def steps(page: Path) -> Iterator[Step]:
    tokens, section = MarkdownIt().parse(page.read_text()), ""
    for index, token in enumerate(tokens):
        text = token.content.replace("\\\n", " ") if token.info != "python" else token.content
        if token.type == "heading_open" and token.tag == "h2":
            section = tokens[index + 1].content
        elif token.info == "sh":
            yield from (Step(section, command) for command in _COMMAND.findall(text))
        elif token.info == "console":
            for part in re.split(r"(?m)^\$ ", text)[1:]:
                command, _, output = part.partition("\n")
                yield Step(section, command, output)
        elif token.type == "fence" and (name := re.match(r"# ([\w/]+\.(py|yaml))\n", text)):
            yield Step(section, f"printf %s {shlex.quote(text)} > {name[1]}")


class Shell:
    def __init__(self, process: subprocess.Popen[str], folder: Path) -> None:
        self._process = process
        self._output = folder / "output"

    def run(self, command: str) -> tuple[int, str]:
        """Returns the exit status of a command, and its standard output and error."""
        stdin, stdout = self._process.stdin, self._process.stdout
        if stdin is None or stdout is None:
            raise ValueError("the shell has no pipes")
        self._output.unlink(missing_ok=True)  # a program in the background keeps the old file
        stdin.write(f"{{ {command}\n}} </dev/null >{self._output} 2>&1; echo $?\n")
        stdin.flush()
        return int(stdout.readline()), self._output.read_text()

    def follow(self, step: Step) -> str:
        """Returns the output of a step. Raises AssertionError if it is not that of the page."""
        attempts = _ATTEMPTS if _READS.match(step.command) else 1
        while not step.accepts(*(result := self.run(step.command))):
            attempts -= 1
            if not attempts:
                raise AssertionError(
                    f"$ {step.command}\nexit status {result[0]}:\n{result[1]}\n"
                    f"the page has status {step.status}:\n{step.output}"
                )
            time.sleep(0.2)
        return result[1]


@contextlib.contextmanager
def shell(folder: Path, programs: Mapping[str, Path] | None = None) -> Iterator[Shell]:
    """Starts a shell in ``folder``, which looks like a checkout and gets all temporary files.

    ``programs`` are added to its PATH. What runs in the shell is stopped at the end.
    """
    (folder / "bin").mkdir()
    links = {f"bin/{name}": path for name, path in (programs or {}).items()}
    for name, path in {**links, ".venv": Path(sys.prefix), "manifests": ROOT / "manifests"}.items():
        (folder / name).symlink_to(path)
    environment = {
        "PATH": f"{folder}/bin:{sys.prefix}/bin:{os.environ['PATH']}",
        "HOME": str(folder),
        "TMPDIR": str(folder),
        "LANG": "C.UTF-8",
        "ROOT": str(ROOT),
        "VENV": sys.prefix,
    }
    pipe = subprocess.PIPE
    with subprocess.Popen(
        ["bash"], cwd=folder, env=environment, stdin=pipe, stdout=pipe, text=True, process_group=0
    ) as process:
        started = Shell(process, folder)
        try:
            started.run(_MAKE)
            yield started
        finally:
            os.killpg(process.pid, signal.SIGKILL)
            for sandbox in folder.glob("dragoman-*/*"):
                down = [sys.executable, "-m", "dra_cli", "sandbox", "down", "--name", sandbox.name]
                subprocess.run(down, env=environment, check=True, capture_output=True)
