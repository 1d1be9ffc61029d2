"""Flux appends each commit to the chart's version. That alone must restart no pod."""

import shutil

import pytest
import yaml

from testcluster import helm

pytestmark = pytest.mark.go

VALUES = {
    "sets": {"serial": {"nodes": ["/dev/ttyUSB0"]}},
    "commonLabels": {"team": "a"},
    "operator": {"handlers": "import kopf\n", "repair": {"enabled": True}},
}


@pytest.fixture
def render(tmp_path):
    chart = shutil.copytree(helm.CHART, tmp_path / "chart")

    def workloads(version, values):
        file = chart / "Chart.yaml"
        file.write_text(yaml.safe_dump(yaml.safe_load(file.read_text()) | {"version": version}))
        text = helm.run(None, "template", "dragoman", str(chart), helm.BUILT_IN_SETS, values=values)
        found = {item["kind"]: item for item in yaml.load_all(text, yaml.CSafeLoader) if item}
        return found["DaemonSet"], found["Deployment"]

    return workloads


def chart_label(item):
    return item["metadata"]["labels"]["helm.sh/chart"]


@pytest.mark.parametrize("version", ["1.2.3", "1.2.3-rc.1"])
@pytest.mark.parametrize("values", [{}, VALUES], ids=["defaults", "sets and handlers"])
def test_build_metadata_changes_no_pod(render, version, values):
    plain = render(version, values)
    committed = render(f"{version}+0a1b2c3d4e5f.2", values)
    for before, after in zip(plain, committed, strict=True):
        assert after["spec"] == before["spec"]
        assert chart_label(after["spec"]["template"]) == f"dragoman-{version}"
        assert chart_label(after) == f"dragoman-{version}_0a1b2c3d4e5f.2"


def test_another_set_still_restarts_the_driver(render):
    before, _ = render("1.2.3+a", VALUES)
    after, _ = render("1.2.3+b", VALUES | {"sets": {"serial": {"nodes": ["/dev/ttyUSB1"]}}})
    assert after["spec"]["template"] != before["spec"]["template"]


def test_long_build_metadata_gives_a_valid_label(render):
    driver, _ = render(f"1.2.3+{'a' * 47}.12345", {})
    assert chart_label(driver) == f"dragoman-1.2.3_{'a' * 47}"
