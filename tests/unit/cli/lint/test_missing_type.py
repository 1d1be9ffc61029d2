"""``dra lint`` warns of a document that kubectl rejects because it lacks its type."""

import pytest

from dra_testing.programs.command_line import dra

REST = "metadata: {name: a}\nspec: {}\n"


@pytest.mark.parametrize(
    ("head", "message"),
    [
        pytest.param("apiversion: v1\nkind: Pod", "correct the key 'apiversion'", id="lower case"),
        pytest.param("kind: Deployment", "apiVersion: is missing", id="no apiVersion"),
        pytest.param("apiVersion:\nkind: Pod", "apiVersion: is missing", id="an empty apiVersion"),
        pytest.param("apiVersion: v1\nKind: Pod", "correct the key 'Kind'", id="no kind"),
    ],
)
@pytest.mark.parametrize("is_in_folder", [False, True], ids=["file", "folder"])
def test_an_object_without_its_type_gets_a_warning(tmp_path, head, message, is_in_folder):
    file = tmp_path / "pod.yaml"
    file.write_text(f"{head}\n{REST}")
    done = dra("lint", "--strict", tmp_path if is_in_folder else file)
    assert message in done.out
    assert "[missing-type]" in done.out
    assert done.status == 1


@pytest.mark.parametrize(
    "text",
    [
        pytest.param(f"kind: Kustomization\n{REST}", id="a kustomization"),
        pytest.param("kind: fast\nreplicas: 2\n", id="values with a kind"),
        pytest.param(REST, id="values with metadata"),
    ],
)
def test_other_documents_are_skipped(tmp_path, text):
    (tmp_path / "other.yaml").write_text(text)
    assert "missing-type" not in dra("lint", tmp_path).out
