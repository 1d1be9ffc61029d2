"""The program ``kubectl_complete-dra``, which provides shell completion for ``kubectl dra``."""

from __future__ import annotations

import sys
from typing import Final

from click.shell_completion import ShellComplete

from dra_cli.app import cli
from dra_cli.terminal import plain

#: What kubectl reads on the last line: whether the shell completes names of files, too.
_WITH_FILES = ":0"
_WITHOUT_FILES = ":4"
_PLAIN: Final = "plain"


def main() -> int:
    *words, incomplete = sys.argv[1:] or [""]
    completions = ShellComplete(cli, {}, "dra", "").get_completions(words, incomplete)
    for item in completions:
        if item.type == _PLAIN:
            sys.stdout.write(f"{plain(item.value)}\t{item.help or ''}\n")
    only_words = all(item.type == _PLAIN for item in completions)
    sys.stdout.write(f"{_WITHOUT_FILES if only_words else _WITH_FILES}\n")
    return 0
