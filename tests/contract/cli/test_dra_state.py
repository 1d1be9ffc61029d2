"""``dra state`` reads and repairs what a driver has left on its node."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from dra_testing.driver.kubelet import Claim
from dra_testing.driver.prepared_claims import Node
from dra_testing.programs.command_line import dra, write
from dra_testing.programs.program import Program
from testcluster.polling import wait_for

if TYPE_CHECKING:
    from testcluster.cluster import Cluster

pytestmark = pytest.mark.any_cluster

Run = Callable[..., tuple[int, list[str]]]


@pytest.fixture
def node(
    short_path: Path, control_plane: Cluster, start_driver: Callable[..., Program]
) -> Iterator[Node]:
    made = Node(short_path, control_plane, start_driver)
    yield made
    made.claims.delete_all()


@pytest.fixture
def run(node: Node) -> Run:
    """Runs a command of ``dra state``; returns its exit status and the lines of its output."""

    def run(command: str, *arguments: str) -> tuple[int, list[str]]:
        folders = [str(node.harness.plugin_dir), f"--cdi-dir={node.harness.cdi}"]
        status, output, errors = dra("state", command, *folders, *arguments)
        return status, (output + errors).splitlines()

    return run


def contents(node: Node, pattern: str = "*") -> Mapping[Path, bytes]:
    folders = (node.harness.plugin_dir, node.harness.cdi)
    return {p: p.read_bytes() for folder in folders for p in folder.rglob(pattern) if p.is_file()}


def title(claim: Claim) -> str:
    return f"claim default/{claim.name} (UID {claim.uid})"


def test_damaged_files_are_reported_and_repaired_as_by_the_driver(node: Node, run: Run) -> None:
    intact, without_cdi_file, damaged = claims = [node.claim(f"plain-{n}") for n in range(3)]
    driver = node.start()
    names = [node.device_ids(claim) for claim in claims]
    assert run("verify") == (0, ["3 claims, 0 with a problem"])
    driver.stop()
    node.harness.cdi_file(without_cdi_file.uid).unlink()
    record = node.harness.checkpoint(damaged.uid)
    record.write_bytes(record.read_bytes()[:-9])
    before = contents(node)

    status, listed = run("inspect")
    assert status == 0
    assert [f"default/{intact.name}", intact.uid, "prepared", f"{node.harness.node}/plain-0"] in [
        line.split() for line in listed
    ]
    status, problems = run("verify")
    assert status == 1
    assert f"{title(without_cdi_file)}: its CDI file is missing or damaged" in str(problems)
    assert f"{damaged.uid}.json cannot be used: the checksum does not match" in str(problems)
    assert problems[-1] == "3 claims, 2 with a problem"
    assert run("repair")[1][-1] == "nothing was changed; add --yes to apply these repairs"
    assert contents(node) == before

    assert run("repair", "--yes")[1][-1] == "done"

    assert node.harness.cdi_file(without_cdi_file.uid).exists()
    (problem, _) = run("verify")[1]
    assert problem.startswith(f"claim with UID {damaged.uid}: its checkpoint is lost; the driver")
    node.start()
    wait_for("the driver repairs the rest", lambda: run("verify")[0] == 0)
    assert [node.device_ids(claim) for claim in claims] == names
    assert node.harness.calls().count(f"prepare {without_cdi_file.uid}") == 1


def test_the_devices_of_a_forgotten_claim_become_free_beside_a_running_driver(
    node: Node, run: Run
) -> None:
    forgotten, other, waiting = node.claim("plain-0"), node.claim("plain-1"), node.claim("plain-0")
    node.start()
    assert [node.prepare(claim) for claim in (forgotten, other)] == ["", ""]
    assert "is in use on this node" in node.prepare(waiting)
    of_claims = "*-*-*-*-*.json"  # the running driver writes published.json at any time
    before = contents(node, of_claims)
    assert len(before) == 4
    assert title(forgotten) in run("repair", f"--forget={forgotten.uid}")[1][0]
    assert contents(node, of_claims) == before
    assert run("repair", "--forget=unknown", "--yes")[0] == 2

    assert run("repair", f"--forget={forgotten.uid}", "--yes")[1][-1] == "done"

    wait_for("the device is free", lambda: node.prepare(waiting) == "")
    assert not [name for name in node.files() if forgotten.uid in name]


@pytest.mark.parametrize("is_deletable", [True, False])
def test_the_metadata_of_a_forgotten_claim_is_deleted_if_possible(
    tmp_path, monkeypatch, is_deletable
):
    uid = "00000000-0000-4000-8000-000000000001"
    plugin = tmp_path / "gpu.example.com"
    checkpoint = write(plugin / "claims" / f"{uid}.json", "damaged")
    metadata = write(plugin / "dra-device-metadata" / uid / "gpu" / "metadata.json", "{}")
    bystander = write(plugin / "dra-device-metadata" / "other" / "gpu" / "metadata.json", "{}")
    if not is_deletable:  # file modes would not stop root
        errors = [PermissionError(13, "Permission denied", str(metadata))]
        monkeypatch.setattr("dra_driver.claims.metadata_directory.remove_tree", lambda _: errors)

    done = dra("state", "repair", plugin, f"--cdi-dir={tmp_path}", f"--forget={uid}", "--yes")

    assert (done.status, checkpoint.exists(), bystander.exists()) == (0, False, True)
    assert metadata.parent.parent.exists() is not is_deletable
    assert (str(metadata) in done.err) is not is_deletable


def test_no_cdi_file_is_written_with_device_numbers_from_before_a_reboot(
    node: Node, run: Run
) -> None:
    claim = node.claim("plain-0")
    driver = node.start()
    assert node.prepare(claim) == ""
    driver.stop()
    node.reboot()

    assert run("repair", "--yes") == (0, ["nothing to repair"])

    assert not node.harness.cdi_file(claim.uid).exists()
    assert "the driver will prepare it again" in run("verify")[1][0]


def test_a_failed_unprepare_is_said_to_be_repeated_by_the_kubelet(node: Node, run: Run) -> None:
    claim = node.claim("plain-0")
    node.start()
    assert node.prepare(claim) == ""
    assert "kubelet" not in str(run("inspect")[1])
    (node.harness.folder / "busy").touch()

    assert "busy" in node.unprepare(claim)

    assert "the kubelet or the driver will unprepare the claim" in run("verify")[1][0]
    assert "the kubelet or the driver" in str(run("inspect")[1])


def test_two_claims_with_the_same_device_are_reported(node: Node, run: Run) -> None:
    first, second = node.claim("plain-0"), node.claim("plain-0")
    driver = node.start()
    assert node.prepare(first) == ""
    driver.stop()
    kept = contents(node)
    driver = node.start()
    assert node.unprepare(first) == ""
    assert node.prepare(second) == ""
    driver.stop()
    for path in (node.harness.checkpoint(first.uid), node.harness.cdi_file(first.uid)):
        path.write_bytes(kept[path])  # as from a backup

    status, problems = run("verify")

    assert status == 1
    shared = f"default/{second.name} also uses device {node.harness.node}/plain-0;"
    assert any(line.startswith(f"{title(first)}: claim {shared}") for line in problems)


def test_a_copy_under_another_name_needs_the_name_of_the_driver(node: Node, run: Run) -> None:
    """Otherwise repair would write each CDI device into a second file, which runtimes refuse."""
    driver = node.start()
    assert node.prepare(node.claim("plain-0")) == ""
    driver.stop()
    before = contents(node)
    status, (error,) = run("repair", "--yes", "--driver-name=backup")
    assert status == 2
    assert f"use --driver-name={node.harness.plugin_dir.name}" in error
    assert contents(node) == before


def test_the_cdi_folder_is_that_of_the_drivers_variable(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    node.start()
    assert node.prepare(node.claim("plain-0")) == ""
    monkeypatch.setenv("DRA_DRIVER_CDI_DIR", str(node.harness.cdi))
    assert dra("state", "verify", str(node.harness.plugin_dir)).status == 0


def test_another_folder_is_refused(tmp_path: Path) -> None:
    folder = tmp_path / "gpu.example.com"
    folder.mkdir()
    done = dra("state", "verify", str(folder))
    assert done.status == 2
    assert "has no folder 'claims'; use the folder of a driver" in done.err
    assert list(folder.iterdir()) == []
