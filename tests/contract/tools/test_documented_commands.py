"""The commands and files of the pages that a reader follows, run on the sandbox."""

import re
import subprocess

import pytest

from dra_docs import sessions
from dra_testing.objects import builders, pods
from testcluster import build
from testcluster.errors import Unavailable
from testcluster.progress import Progress
from testcluster.repository import REPOSITORY

PAGES = [
    "README.md",
    "docs/operate/repair-try.md",
    "docs/build/health.md",
    "docs/build/publishing.md",
    "docs/start/getting-started.md",
    "docs/build/write-a-driver.md",
    "docs/build/conformance.md",
    "docs/use/request-devices.md",
    "docs/use/lint.md",
    "docs/use/cel.md",
    "docs/reference/cel-rules.md",
    "docs/build/binding.md",
    "docs/build/node-resources.md",
]
REQUESTS = "docs/use/request-devices.md"
BINDING = "docs/build/binding.md"
KOPF = "docs/build/kopf.md"
#: The other pages are marked slow: they start sandboxes for features that have tests of their own.
MARKS = {"docs/use/lint.md": (), "docs/use/cel.md": ()}
#: Their commands push an image and change a real cluster.
NOT_RUN = {
    "Quick start with kind",
    "Install it with Helm",
    "Remove it",
    "Run it in kind",
}
#: Other pages extend the driver and the handler of the README.
SAVE_MY_DRIVER, SAVE_MY_HANDLER = (
    next(step for step in sessions.steps(REPOSITORY / "README.md") if step.section == section)
    for section in ("Write a driver", "Add a kopf handler")
)


def follow(steps, folder, programs=None):
    steps = [step for step in steps if step.section not in NOT_RUN]
    assert steps
    with sessions.shell(folder, programs) as shell:
        shell.follow(SAVE_MY_DRIVER)
        shell.follow(SAVE_MY_HANDLER)
        printed = [shell.follow(step) for step in steps]
        assert not list(folder.glob("dragoman-*/*")), "the page leaves a sandbox running"
    return "".join(printed)


def sections_with_kubectl(page):
    steps = sessions.steps(REPOSITORY / page)
    return {step.section for step in steps if "kubectl" in step.command}


def steps_without_kubectl(page):
    skipped = sections_with_kubectl(page)
    return [step for step in sessions.steps(REPOSITORY / page) if step.section not in skipped]


@pytest.mark.parametrize(
    "page",
    [
        pytest.param(page, marks=MARKS.get(page, pytest.mark.slow))
        for page in PAGES
        # The other sections of these two pages depend on those with kubectl.
        if steps_without_kubectl(page) and page not in (REQUESTS, BINDING)
    ],
)
def test_the_sections_that_need_python_alone(page, short_path):
    follow(steps_without_kubectl(page), short_path)


@pytest.fixture
def kubectl():
    try:
        return build.ensure("kube-1.37", Progress()) / "kubectl"
    except Unavailable as reason:
        pytest.skip(str(reason))


@pytest.mark.go
@pytest.mark.parametrize("page", [page for page in [*PAGES, KOPF] if sections_with_kubectl(page)])
def test_all_sections_with_kubectl(page, short_path, kubectl):
    follow(list(sessions.steps(REPOSITORY / page)), short_path, {"kubectl": kubectl})


@pytest.mark.parametrize("text", ["$ echo a\nb", "$ echo a; echo b\na", "$ false", "$ make help"])
def test_a_page_that_shows_another_result_fails(text, short_path):
    page = short_path / "page.md"
    page.write_text(f"```console\n{text}\n```\n")
    with pytest.raises(AssertionError, match="the page has status 0"):
        follow(list(sessions.steps(page)), short_path)


@pytest.mark.slow
def test_kopf_handlers_stay_away_from_the_cluster_of_the_shell(dra_sandbox, short_path):
    dra_sandbox.apply(builders.claim("of-the-shell", builders.request("r", "any")))
    before = dra_sandbox.objects("resourceclaims")
    export = sessions.Step("", f"export KUBECONFIG={dra_sandbox.kubeconfig}")
    follow([export, *steps_without_kubectl(KOPF)], short_path)
    assert dra_sandbox.objects("resourceclaims") == before


def readme_section(title):
    return [step for step in sessions.steps(REPOSITORY / "README.md") if step.section == title]


@pytest.mark.go
def test_the_sandbox_of_the_readme_shows_the_mapping_the_device_and_the_label(short_path, kubectl):
    steps = [step for step in sessions.steps(REPOSITORY / "README.md") if step.section]
    assert sum("sandbox up" in step.command for step in steps) == 1
    counted = sessions.Step("", "kubectl get pod my-pod -o jsonpath={.status}", '…"500m"…')
    steps.insert(-2, counted)
    printed = follow(steps, short_path, {"kubectl": kubectl})
    assert re.search(r"my-device +allocated,reserved .* team=default", printed)
    assert "env MY_DEVICE_DEV_0=dev-0" in printed
    (resource_slice,) = blocks("README.md", "yaml")
    for line in resource_slice.splitlines():
        assert f"    {line}" in printed.splitlines()
    assert "new claim my-device" in (short_path / "kopf.log").read_text()


@pytest.mark.slow
def test_the_attacher_of_the_page_passes_its_test(short_path):
    mypy = sessions.Step("", "mypy")
    assert "3 passed" in follow([*steps_without_kubectl(BINDING), mypy], short_path)


def blocks(page, language):
    return re.findall(rf"(?s)```{language}\n(.*?)```", (REPOSITORY / page).read_text())


@pytest.mark.parametrize("dra", ["missing", "failing"])
def test_no_block_of_the_readme_reaches_the_cluster_of_a_new_terminal(dra, short_path):
    with sessions.shell(short_path) as shell:
        for name in ["kopf", "kubectl", "python"] + ["dra"] * (dra == "failing"):
            program = short_path / "bin" / name
            script = f'[ "$1" = sandbox ] || echo {name} "$KUBECONFIG" >>calls; exit 1'
            program.write_text(f"#!/bin/sh\n{script}\n")
            program.chmod(0o755)
        for block in blocks("README.md", "sh"):
            if "kind-dragoman" not in block:
                shell.run(f"export KUBECONFIG=production PATH={short_path}/bin\n{block}wait")
    calls = [line.split() for line in (short_path / "calls").read_text().splitlines()]
    assert {name for name, _ in calls} >= {"kopf", "kubectl", "python"}
    assert {kubeconfig for _, kubeconfig in calls} == {"/dev/null"}


def test_the_cleanup_of_the_readme_stops_both_programs_in_a_posix_shell(tmp_path):
    scripts = {"python": "exec sleep 20", "kopf": "exec sleep 20", "dra": "", "kubectl": ""}
    for name, script in scripts.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    commands = [step.command for step in readme_section("Run both in the sandbox")]
    script = "\n".join([f"PATH={tmp_path}:$PATH", *commands, "wait"])
    subprocess.run(["sh", "-ec", script], cwd=tmp_path, check=True, timeout=15)


def test_the_status_of_a_stopped_sandbox_can_be_evaluated(short_path):
    with sessions.shell(short_path) as shell:
        assert shell.run('eval "$(dra sandbox status)"') == (0, "")


SHARED_DRIVER = """
class Shared(MyDriver):
    def pools(self):
        return [api.Pool(self.node, (device,))]

    def prepare(self, claim, results):
        return [api.ContainerEdits(env={"MEMORY": str(results[0].consumed_capacity["memory"])})]

api.main(profiles={"shared": Shared})
"""


@pytest.mark.slow
def test_the_request_policy_of_the_page_gives_the_amounts_that_it_names(dra_sandbox, tmp_path):
    my_driver = blocks("README.md", "python")[0].partition("if __name__")[0]
    (policy,) = (code for code in blocks("docs/build/publishing.md", "python") if "Policy" in code)
    (tmp_path / "shared.py").write_text(my_driver + policy + SHARED_DRIVER)
    dra_sandbox.run_driver("node-1", tmp_path / "shared.py")
    dra_sandbox.apply(builders.device_class("mine", "my.example.com"))
    amounts = {"default": {}, "rounded": {"memory": "3Gi"}, "large": {"memory": "9Gi"}}
    for name, requests in amounts.items():
        claim = builders.claim(name, builders.request("r", "mine", capacity={"requests": requests}))
        dra_sandbox.apply(
            claim, pods.sleeping_pod(name, {"c": {"resourceClaimName": name}}, {"a": ["c"]})
        )
    assert dra_sandbox.container("default").env == {"MEMORY": "2Gi"}
    assert dra_sandbox.container("rounded").env == {"MEMORY": "4Gi"}
    dra_sandbox.wait("9Gi is refused", lambda: "capacity" in "".join(dra_sandbox.events("large")))


def test_the_claims_of_the_page_on_requests_are_those_of_the_examples_that_it_runs():
    _, *shown, rule = blocks(REQUESTS, "yaml")
    assert rule in (REPOSITORY / "manifests/examples/tolerations/keep-off.yaml").read_text()
    applied = re.findall(r"kubectl apply -k (\S+)", (REPOSITORY / REQUESTS).read_text())
    assert len(shown) == 6
    for claim, example in zip(shown, applied, strict=True):
        assert claim in (REPOSITORY / example / "example.yaml").read_text().split("---\n")


def test_the_readme_reaches_no_other_cluster_if_kind_has_not_started():
    script = "\n".join(step.command for step in readme_section("Quick start with kind"))
    assert set(re.findall(r"kubectl (\S+ \S+)", script)) == {"--context kind-dragoman"}


@pytest.mark.parametrize(
    "page", [page for page in [*PAGES[1:], KOPF] if sections_with_kubectl(page)]
)
def test_without_dra_a_tutorial_does_not_reach_the_cluster_of_the_shell(page, short_path):
    with sessions.shell(short_path) as shell:
        shell.run("export KUBECONFIG=production PATH=/missing")
        for step in sessions.steps(REPOSITORY / page):
            if "kubectl" in step.command:
                break
            if "activate" not in step.command:  # the step that readers forget
                shell.run(step.command)
        assert shell.run("echo $KUBECONFIG") == (0, "/dev/null\n")
