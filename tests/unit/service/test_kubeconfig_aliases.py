"""A kubeconfig may use YAML aliases, within the limit of all other inputs."""

import pytest

from dra_core.errors import InvalidValue
from dra_service.kube.kubeconfig import Flags, resolve

CONFIG = """
current-context: &name prod
clusters:
- {name: test, cluster: &shared {server: "https://127.0.0.1:1"}}
- {name: *name, cluster: {<<: *shared, tls-server-name: api}}
contexts:
- {name: *name, context: {cluster: *name}}
"""


def test_anchors_and_merges_work(tmp_path):
    (tmp_path / "config").write_text(CONFIG)
    cluster = resolve(Flags(tmp_path / "config")).cluster
    assert (cluster["server"], cluster["tls-server-name"]) == ("https://127.0.0.1:1", "api")


@pytest.mark.parametrize("form", ["[{}]", "{{<<: [{}]}}"])
def test_nested_aliases_are_refused_before_they_are_expanded(tmp_path, form):
    lines = [CONFIG, "a0: &a0 {x: y}"]
    for level in range(1, 8):
        aliases = ", ".join([f"*a{level - 1}"] * 9)
        lines.append(f"a{level}: &a{level} {form.format(aliases)}")
    (tmp_path / "config").write_text("\n".join(lines))
    with pytest.raises(InvalidValue, match=r"config.*more than 4000000 .* YAML aliases"):
        resolve(Flags(tmp_path / "config"))
