"""Runs the scripts of ``manifests/kind`` with replacements for docker, kind, kubectl and Helm."""

import re
import shutil
import subprocess
from pathlib import Path

from testcluster.repository import MANIFESTS

NODES = ("control-plane", "worker")
# The only other programs in PATH.
_TOOLS = (
    *("awk", "basename", "bash", "cat", "chmod", "cksum", "cp", "dirname", "find", "grep"),
    *("mkdir", "mktemp", "rm", "sed", "sort", "tar"),
)
#: An image's digest is the variable CONTENT. A node is a file with a line for each of its images.
_ENGINE = """
case "$1 ${*:3}" in
  image*) echo "$CONTENT" ;;
  save*) echo "$2 manifest sha256:$CONTENT" ;;
  exec*"images list") cat "$STATE/$2" ;;
  exec*"images tag"*)
    sed -i "\\|^${12} |d" "$STATE/$2"
    sed -n "s|^${11} |${12} |p" "$STATE/$2" >>"$STATE/$2" ;;
esac
"""
_KIND = """
case "$*" in
  "get nodes"*) echo control-plane worker ;;
  "get kubeconfig"*) echo "the kubeconfig of $4" ;;
  load*) for node in ${7//,/ }; do cat "$3" >>"$STATE/$node"; done ;;
esac
"""
_BEHAVIOUR = {"docker": _ENGINE, "podman": _ENGINE, "kind": _KIND}


class FakePrograms:
    """A PATH with programs that record their arguments."""

    def __init__(self, folder: Path) -> None:
        self.state = folder
        self._bin = folder / "bin"
        self._bin.mkdir()
        self._calls = folder / "calls"
        self.tree = folder / "tree"
        for name in ("kind", "examples"):
            shutil.copytree(MANIFESTS / name, self.tree / "manifests" / name)
        for tool in _TOOLS:
            (self._bin / tool).symlink_to(shutil.which(tool, path="/usr/bin:/bin"))
        for node in NODES:
            (folder / node).touch()
        for name in ("docker", "kind", "helm", "kubectl", "sleep"):
            self.add(name)

    def add(self, name: str, code: str = "") -> None:
        """``code`` is a shell script that runs after the call is recorded."""
        lines = [
            "#!/bin/bash",
            f'echo "{name} $*" >> {self._calls}',
            code,
            _BEHAVIOUR.get(name, ""),
        ]
        (self._bin / name).write_text("\n".join(lines))
        (self._bin / name).chmod(0o755)

    def run(self, *words: str, script: str = "kind.sh", **environment: str):
        self._calls.write_text("")
        return subprocess.run(
            ["/bin/bash", f"manifests/kind/{script}", *words],
            cwd=self.tree,
            env={"PATH": str(self._bin), "STATE": str(self.state), **environment},
            capture_output=True,
            text=True,
            check=False,
        )

    def calls(self, *words: str) -> list[str]:
        """Those of the last run that have all ``words``."""
        text = re.sub(r"\S+/tmp\.\w+", "SCRATCH", self._calls.read_text())
        calls = re.sub(r"dragoman-example-\d+", "OWN", text).splitlines()
        return [call for call in calls if all(word in call for word in words)]

    def values_files(self) -> dict[str, list[str]]:
        """By release that was installed or upgraded. Helm lets the last file win."""
        upgrades = re.findall(r"upgrade --install (\S+) (.*)", "\n".join(self.calls()))
        return {release: re.findall(r"--values (\S+)", flags) for release, flags in upgrades}

    def value(self, name: str) -> str:
        """What the last run has given to Helm with a flag."""
        (value,) = set(re.findall(rf"{re.escape(name)}=([^, ]*)", " ".join(self.calls("helm"))))
        return value


def pods(*lines: str) -> str:
    """Code for kubectl: it lists these pods, with the revision that Helm was last given for NEW."""
    return f"""
    new=$(sed -n 's/.*driver.podAnnotations.image-id=\\([^, ]*\\).*/\\1/p' "$STATE/calls" | sort -u)
    case "$*" in *"get pods --selector"*) sed "s/^NEW/$new/" <<<"{chr(10).join(lines)}" ;; esac
    """
