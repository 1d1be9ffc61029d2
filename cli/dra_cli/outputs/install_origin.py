"""Finds the URL that dragoman was installed from, in a form that ``pip install`` accepts.

Installers record it in ``direct_url.json`` (PEP 610). The URL is written to a new driver project
and ends up in git, so its credentials, query and fragment are removed.
"""

from __future__ import annotations

import importlib.metadata
import json
import re
import subprocess
from pathlib import Path
from urllib.parse import quote, urlsplit, urlunsplit
from urllib.request import url2pathname


def origin() -> str:
    """Returns the URL that dragoman was installed from, or "" if unknown, as for an index."""
    try:
        text = importlib.metadata.distribution("dragoman").read_text("direct_url.json")
        record = json.loads(text or "{}")
        url = record["url"]
        if vcs := record.get("vcs_info"):
            return f"{vcs['vcs']}+{_without_secrets(url)}@{vcs['commit_id']}"
        if "dir_info" in record:
            return _remote_of_clone(Path(url2pathname(urlsplit(url).path))) or _without_secrets(url)
        return _without_secrets(url)
    except (importlib.metadata.PackageNotFoundError, KeyError, ValueError):
        return ""


def _remote_of_clone(folder: Path) -> str:
    """Returns the URL of a git clone's remote and current commit, or "".

    A colleague can reach the remote of a clone, but not its folder.
    """
    if not (folder / ".git").exists():
        return ""
    try:
        remote = _git(folder, "config", "--get", "remote.origin.url")
        commit = _git(folder, "rev-parse", "HEAD")
    except (OSError, subprocess.SubprocessError):
        return ""
    if short := re.fullmatch(r"([^/:]+):(?!//)/?(.*)", remote):  # git@host:path
        remote = f"ssh://{short[1]}/{short[2]}"
    if "://" not in remote:
        return ""
    return f"git+{_without_secrets(remote)}@{commit}"


def _git(folder: Path, *arguments: str) -> str:
    command = ["git", "-C", str(folder), *arguments]
    process = subprocess.run(command, capture_output=True, text=True, check=True, timeout=10)
    return process.stdout.strip()


def _without_secrets(url: str) -> str:
    """Strips credentials from a URL. Raises ValueError if its path may contain one."""
    parts = urlsplit(url)
    if parts.netloc and "@" in parts.path:  # as in HELPER::https://TOKEN@HOST
        raise ValueError("the path may have a credential")
    host = parts.netloc.rpartition("@")[2]
    if parts.scheme == "ssh" and parts.username == "git":  # any other user may be a token
        host = f"git@{host}"
    return quote(urlunsplit((parts.scheme, host, parts.path, "", "")), safe="/:@%+[]")
