"""Writes the tokens of an ``auth-provider`` back to their kubeconfig."""

from __future__ import annotations

import contextlib
import os
import tempfile
from collections.abc import Iterator
from pathlib import Path

import yaml

from dra_core import input_limits
from dra_service import limited_files
from dra_service.kube.kubeconfig import LimitedLoader

_STRING = "tag:yaml.org,2002:str"


@contextlib.contextmanager
def provider_config(path: Path, user: str) -> Iterator[dict[str, str]]:
    """Yields the ``config`` of a user's provider as it is now, and then stores what has changed.

    Raises OSError or ValueError before it yields if the file cannot be written. Meanwhile it holds
    the lock file that kubectl uses. As with kubectl, comments are lost.
    """
    lock, file = Path(f"{path}.lock"), path.resolve()
    with contextlib.ExitStack() as stack:
        lock.touch(exist_ok=False)
        stack.callback(lock.unlink, missing_ok=True)
        with file.open("r+b") as current:
            text = limited_files.text_of(current, input_limits.MAX_CONFIG_SIZE)
        documents, config = _parse(text, user)
        descriptor, name = tempfile.mkstemp(dir=file.parent, prefix=f".{file.name}.")
        stack.callback(Path(name).unlink, missing_ok=True)
        new = stack.enter_context(os.fdopen(descriptor, "wb"))
        status = file.stat()
        if os.fstat(descriptor).st_uid != status.st_uid:  # as under sudo
            os.fchown(descriptor, status.st_uid, status.st_gid)
        Path(name).chmod(status.st_mode)

        before = {key.value: value.value for key, value in config.value}
        yield (after := dict(before))
        changed = {key: value for key, value in after.items() if before.get(key) != value}
        if changed:
            config.value = [pair for pair in config.value if pair[0].value not in changed]
            config.value += [(_text(key), _text(value)) for key, value in changed.items()]
            yaml.serialize_all(documents, new, encoding="utf-8", allow_unicode=True, width=2**30)
            new.flush()
            os.fsync(descriptor)
            new.close()
            Path(name).replace(file)


def _parse(text: str, user: str) -> tuple[list[yaml.Node], yaml.Node]:
    """Returns nodes and no values, so that each other value is written as it was read."""
    try:
        documents = list(yaml.compose_all(text, LimitedLoader))
        users = {_field(item, "name").value: item for item in _field(documents[0], "users").value}
        return documents, _field(users[user], "user", "auth-provider", "config")
    except (yaml.YAMLError, LookupError, TypeError, ValueError) as error:
        raise ValueError(f"the kubeconfig has no auth-provider for user {user!r}") from error


def _field(node: yaml.Node, *names: str) -> yaml.Node:
    for name in names:
        node = {key.value: value for key, value in node.value}[name]
    return node


def _text(value: str) -> yaml.ScalarNode:
    return yaml.ScalarNode(_STRING, value, style='"')
