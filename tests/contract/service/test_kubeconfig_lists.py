"""The files of ``$KUBECONFIG`` are merged as kubectl does: the first one that has a key wins."""

from __future__ import annotations

import json
import os
import sys

import pytest
import yaml

from dra_core.errors import InvalidValue
from dra_service.kube.client import ApiClient
from dra_testing.api.http_stub import JsonHandler, serve
from dra_testing.programs.program import Program
from testcluster.polling import wait_for


@pytest.fixture
def server():
    """Stands for all clusters. ``seen`` has the cluster and the token of each request."""
    seen = []

    class Handler(JsonHandler):
        def do_GET(self):  # noqa: N802
            token = self.headers.get("Authorization", "").removeprefix("Bearer ")
            seen.append((self.path.split("/")[1], token))
            self.answer(200, {})

    with serve(Handler) as made:
        made.seen = seen
        yield made


@pytest.fixture
def listed(server, tmp_path, monkeypatch):
    """Sets ``$KUBECONFIG`` to files of these names, each in a folder of its own."""

    def config(owner, name, **user):
        url = f"http://127.0.0.1:{server.server_port}/{owner}"
        context = {"cluster": name, "user": name, "namespace": owner}
        return {
            "current-context": name,
            "contexts": [{"name": name, "context": context}],
            "clusters": [{"name": name, "cluster": {"server": url}}],
            "users": [{"name": name, "user": user or {"token": owner}}],
        }

    plugin = {"apiVersion": "client.authentication.k8s.io/v1", "command": "./plugin"}
    answer = {**plugin, "kind": "ExecCredential", "status": {"token": "printed"}}
    files = {
        "a": config("a", "a"),
        "b": config("b", "b"),
        "same-names": config("same-names", "a"),
        "unset": config("unset", "unset") | {"current-context": ""},
        "selects-b": {"current-context": "b"},
        "token-file": {"users": config("", "a", tokenFile="token")["users"]},
        "plugin": {"users": config("", "a", exec=plugin | {"interactiveMode": "Never"})["users"]},
        "nulls": dict.fromkeys(config("", "")),
        "broken": {"clusters": "a"},
        "empty": None,
    }
    for name, content in files.items():
        (folder := tmp_path / name).mkdir()
        (folder / "config").write_text(yaml.safe_dump(content) if content else "")
    (tmp_path / "token-file/token").write_text("read\n")
    (tmp_path / "plugin/plugin").write_text(f"#!/bin/sh\ncat <<E\n{json.dumps(answer)}\nE\n")
    (tmp_path / "plugin/plugin").chmod(0o700)
    (tmp_path / ".kube").mkdir()
    (tmp_path / ".kube/config").write_text(yaml.safe_dump(config("home", "home")))
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)

    def select(names):
        paths = [name and str(tmp_path / name / "config") for name in names.split(":")]
        monkeypatch.setenv("KUBECONFIG", os.pathsep.join(paths))

    return select


@pytest.mark.parametrize(
    ("names", "context", "cluster", "token"),
    [
        ("a:b", None, "a", "a"),
        ("b:a", None, "b", "b"),
        ("a:b", "b", "b", "b"),
        ("a:same-names", None, "a", "a"),
        ("same-names:a", None, "same-names", "same-names"),
        ("missing:empty::nulls:a:b:missing:empty", None, "a", "a"),
        ("unset:b:a", None, "b", "b"),
        ("a:unset", None, "a", "a"),
        ("unset", "unset", "unset", "unset"),
        ("selects-b:a:b", None, "b", "b"),
        ("token-file:a", None, "a", "read"),
        ("a:token-file", None, "a", "a"),
        ("plugin:a", None, "a", "printed"),
        ("", None, "home", "home"),
    ],
)
def test_the_first_file_wins(server, listed, *, names, context, cluster, token):
    listed(names)
    client = ApiClient.connect(None, context=context)
    client.request("GET", "/version")
    assert server.seen == [(cluster, token)]
    assert client.credentials.target.namespace == cluster


@pytest.mark.parametrize(
    ("names", "context", "reason"),
    [
        ("missing:gone", None, "No such file"),
        (":", None, "names no file"),
        ("empty:unset", None, "no current context"),
        ("selects-b:a", None, "no context 'b'"),
        ("a:b", "", "no context ''"),
        ("broken:a", None, "broken/config: 'clusters' is not a list"),
    ],
)
def test_no_other_cluster_takes_the_place_of_a_missing_one(listed, names, context, reason):
    listed(names)
    with pytest.raises(InvalidValue, match=reason):
        ApiClient.connect(None, context=context)


@pytest.mark.parametrize(
    "command",
    [
        "dra_cli drain --node=n",
        "dra_operator --mode=observe",
        "dra_driver --no-node --profile=ports --lease-namespace=default",
    ],
)
def test_each_program_uses_the_first_cluster(server, listed, tmp_path, command):
    listed("missing:a:empty:b")
    module, *arguments = command.split()
    options = {"environment": {"KUBECONFIG": os.environ["KUBECONFIG"]}}
    with Program(
        arguments, tmp_path / "log", program=(sys.executable, "-m", module), **options
    ) as process:
        wait_for("a request", lambda: server.seen, timeout=60)
        process.kill()
    assert set(server.seen) == {("a", "a")}
