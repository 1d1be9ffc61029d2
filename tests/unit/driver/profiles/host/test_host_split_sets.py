"""If a set changes while a pod has its exclusive device, no second pod gets one of those files."""

import json

import pytest

from dra_core.errors import PreparationFailed
from dra_testing.host.host_node import Node

VIDEO, SOUND = "/dev/video0", "/dev/snd/pcmC1D0c"
USB = {"usb": [{"vendor": "046d"}]}
WHOLE = {"camera": USB | {"give": ["video", "sound"]}}
CAMERA = {"camera": USB | {"give": ["video"]}}
MIC = {"nodes": [SOUND]}
NAME = "camera-a1b2c3d4"


def camera_in_use(folder, sets):
    node = Node(folder, sets, capture="")
    node.kernel.virtual("fuse")
    nodes = {"video0": "video4linux", "snd/pcmC1D0c": "sound"}
    node.kernel.usb("1-2", "046d:082d", nodes, serial="A1B2C3D4")
    node.see()
    assert set(node.run("first", NAME)) == {VIDEO, SOUND}
    return node


def mics(node):
    return [name for name in node.taints() if name.startswith("mic")]


SPLITS = {
    "to an exclusive set": CAMERA | {"mic": MIC},
    "to a shared set": CAMERA | {"mic": MIC | {"shares": 4}},
    "to another set's with": CAMERA | {"mic": {"nodes": ["/dev/fuse"], "with": [SOUND]}},
    "both become shared": {"camera": CAMERA["camera"] | {"shares": 2}, "mic": MIC | {"shares": 2}},
    "the first set is removed": {"mic": {"nodes": [VIDEO], "shares": 4}},
    "the first file goes to a shared set": {"mic": MIC | {"shares": 4}},
    "a shared set displaces the first": {"mic": MIC | {"shares": 4}} | WHOLE,
}


@pytest.mark.parametrize("restarts", [False, True], ids=["reload", "restart"])
@pytest.mark.parametrize("split", SPLITS)
def test_a_file_that_moves_is_withheld_until_its_pod_has_ended(tmp_path, split, restarts):
    node = camera_in_use(tmp_path, WHOLE)

    node.configure(SPLITS[split])
    node.start_driver() if restarts else node.see()
    node.see(60)

    assert mics(node) == []
    assert node.taints().get(NAME, "") == ""
    problems = node.pool.problems
    node.end("first")
    node.see()
    (mic,) = mics(node)
    assert "claim d/first still has one of its nodes" in problems[f"device {mic}"]
    assert node.run("second", mic)


def test_of_two_sets_that_overlap_a_device_in_use_only_its_successor_is_offered(tmp_path):
    node = camera_in_use(tmp_path, WHOLE)
    node.configure({"mic": MIC, "video": {"nodes": [VIDEO]}} | WHOLE)
    node.see()
    # The framework keeps the successor from new claims.
    assert list(node.taints()) == [node.pool.current_name(NAME)]
    node.end("first")
    node.see()
    assert set(node.taints()) == {"mic-a1b2c3d4", "video-a1b2c3d4"}


def test_a_running_pod_of_another_device_does_not_gain_the_file(tmp_path):
    node = camera_in_use(tmp_path, WHOLE | {"other": {"nodes": ["/dev/fuse"]}})
    node.run("second", "other")

    node.configure(CAMERA | {"other": {"nodes": ["/dev/fuse"], "optional": [SOUND]}})
    node.see()

    assert node.paths("second") == ["/dev/fuse"]
    with pytest.raises(PreparationFailed, match=f"another claim still has {SOUND}"):
        node.controller.preparer.ensure_prepared(node.claims["second"])
    node.end("first")
    node.see()
    assert node.paths("second") == ["/dev/fuse", SOUND]


def test_a_claim_that_an_earlier_release_has_stored_keeps_its_file(tmp_path):
    node = camera_in_use(tmp_path, WHOLE)
    (file,) = node.folder.glob("host-claims/*.json")
    content = json.loads(file.read_text())
    for given in content["given"]:
        given.pop("exclusive", None)
    file.write_text(json.dumps(content))
    node.configure(SPLITS["to a shared set"])
    node.start_driver()
    assert node.taints() == {NAME: ""}


def test_a_shared_set_can_be_split_into_shared_sets_at_once(tmp_path):
    node = camera_in_use(tmp_path, {"camera": WHOLE["camera"] | {"shares": 2}})
    node.configure(SPLITS["both become shared"])
    node.see()
    assert node.taints() == {NAME: "", "mic-a1b2c3d4": ""}


@pytest.mark.parametrize("key", ["with", "optional"])
def test_a_companion_that_becomes_an_exclusive_device_is_withheld(tmp_path, key):
    node = camera_in_use(tmp_path, {"camera": CAMERA["camera"] | {key: [SOUND]}})
    node.configure(SPLITS["to an exclusive set"])
    node.see()
    assert node.taints() == {NAME: ""}
    node.end("first")
    node.see()
    assert mics(node) == ["mic-a1b2c3d4"]


def test_a_companion_can_move_to_a_shared_set_at_once(tmp_path):
    node = camera_in_use(tmp_path, {"camera": CAMERA["camera"] | {"with": [SOUND]}})
    node.configure(SPLITS["to a shared set"])
    node.see()
    assert node.taints() == {NAME: "", "mic-a1b2c3d4": ""}


def write_spec(node, **paths_by_name):
    devices = [
        {"name": name, "containerEdits": {"deviceNodes": [{"path": f"/dev/{p}"} for p in paths]}}
        for name, paths in paths_by_name.items()
    ]
    spec = {"cdiVersion": "0.5.0", "kind": "example.com/gpu", "devices": devices}
    node.specs.mkdir(exist_ok=True)
    (node.specs / "gpu.json").write_text(json.dumps(spec))
    node.see()


def test_the_parts_of_a_cdi_device_in_use_are_withheld(tmp_path):
    node = Node(tmp_path, {"gpu": {"cdi": "example.com/gpu=all"}}, capture="")
    node.kernel.virtual("a", "b")
    write_spec(node, a=["a"], b=["b"], all=["a", "b"])
    node.run("first", "gpu-all")

    node.configure({"gpu": {"cdi": "example.com/gpu=*"}})
    node.see()

    assert node.taints() == {}
    node.end("first")
    node.see()
    assert node.taints() == {"gpu-a": "", "gpu-b": ""}


def test_a_partition_stays_if_another_one_in_use_leaves_the_cdi_spec(tmp_path):
    node = Node(tmp_path, {"gpu": {"cdi": "example.com/gpu=*"}}, capture="")
    node.kernel.virtual("a", "b", "card")
    write_spec(node, a=["a", "card"], b=["b", "card"])
    node.run("first", "gpu-a")
    write_spec(node, b=["b", "card"])
    assert node.taints() == {"gpu-b": ""}
