"""The commands and files of the pages that a reader follows, run on the sandbox."""

import re

import pytest

from dra_docs import ROOT, sessions
from dra_driver import api
from dra_testing import pods
from testcluster import build
from testcluster.errors import Unavailable
from testcluster.progress import Progress

PAGES = [
    "README.md",
    "docs/operate/repair-try.md",
    "docs/operate/operator.md",
    "docs/build/health.md",
    "docs/build/publishing.md",
    "docs/build/claims.md",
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
KOPF = "docs/build/kopf.md"
#: The other pages are variations: they start sandboxes for features that have tests of their own.
MARKS = {"docs/use/lint.md": (), "docs/use/cel.md": ()}
#: Their commands push an image and change a real cluster.
NOT_RUN = {
    "Quick start with kind",
    "Install it with Helm",
    "Remove it",
    "Run it in kind",
}
#: Other pages extend the driver of the README.
SAVE_MY_DRIVER = next(
    s for s in sessions.steps(ROOT / "README.md") if s.section == "Write a driver"
)


def follow(steps, folder, programs=None):
    steps = [step for step in steps if step.section not in NOT_RUN]
    assert steps
    with sessions.shell(folder, programs) as shell:
        shell.follow(SAVE_MY_DRIVER)
        printed = [shell.follow(step) for step in steps]
        assert not list(folder.glob("dragoman-*/*")), "the page leaves a sandbox running"
    return "".join(printed)


def sections_with_kubectl(page):
    steps = sessions.steps(ROOT / page)
    return {step.section for step in steps if "kubectl" in step.command}


def steps_without_kubectl(page):
    skipped = sections_with_kubectl(page)
    return [step for step in sessions.steps(ROOT / page) if step.section not in skipped]


@pytest.mark.parametrize(
    "page",
    [
        pytest.param(page, marks=MARKS.get(page, pytest.mark.variation))
        for page in PAGES
        if steps_without_kubectl(page) and page != REQUESTS  # all but its cleanup needs kubectl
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
    follow(list(sessions.steps(ROOT / page)), short_path, {"kubectl": kubectl})


@pytest.mark.parametrize("text", ["$ echo a\nb", "$ echo a; echo b\na", "$ false", "$ make help"])
def test_a_page_that_shows_another_result_fails(text, short_path):
    page = short_path / "page.md"
    page.write_text(f"```console\n{text}\n```\n")
    with pytest.raises(AssertionError, match="the page has status 0"):
        follow(list(sessions.steps(page)), short_path)


@pytest.mark.variation
def test_kopf_handlers_stay_away_from_the_cluster_of_the_shell(dra_sandbox, short_path):
    dra_sandbox.apply(pods.claim("of-the-shell", pods.request("r", "any")))
    before = dra_sandbox.objects("resourceclaims")
    export = sessions.Step("", f"export KUBECONFIG={dra_sandbox.kubeconfig}")
    follow([export, *steps_without_kubectl(KOPF)], short_path)
    assert dra_sandbox.objects("resourceclaims") == before


def readme_section(title):
    return [step for step in sessions.steps(ROOT / "README.md") if step.section == title]


@pytest.mark.variation
def test_the_driver_of_the_readme_publishes_its_device(short_path):
    assert "my.example.com" in follow(readme_section("Write a driver"), short_path)


@pytest.mark.go
def test_the_handler_of_the_readme_sees_the_claim(short_path, kubectl):
    printed = follow(readme_section("Add a kopf handler"), short_path, {"kubectl": kubectl})
    assert "new claim two-late-gpus" in printed


def test_the_readme_has_the_handler_that_helm_installs():
    saved = readme_section("Add a kopf handler")[0].command
    assert saved in [step.command for step in sessions.steps(ROOT / KOPF)]


def blocks(page, language):
    return re.findall(rf"(?s)```{language}\n(.*?)```", (ROOT / page).read_text())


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


def test_the_status_of_a_stopped_sandbox_can_be_evaluated(short_path):
    with sessions.shell(short_path) as shell:
        assert shell.run('eval "$(dra sandbox status)"') == (0, "")


def test_the_mapping_of_the_readme_is_half_a_cpu():
    (code,) = (block for block in blocks("README.md", "python") if "node_allocatable" in block)
    names = {"api": api}
    exec(code, names)  # noqa: S102 - our own page
    assert str(names["device"].node_allocatable["cpu"].mapping.device_multiplier) == "500m"


def test_the_claims_of_the_page_on_requests_are_those_of_the_examples_that_it_runs():
    shown = blocks(REQUESTS, "yaml")[1:]
    applied = re.findall(r"kubectl apply -k (\S+)", (ROOT / REQUESTS).read_text())
    assert len(shown) == 6
    for claim, example in zip(shown, applied, strict=True):
        assert claim in (ROOT / example / "example.yaml").read_text().split("---\n")


def test_the_readme_reaches_no_other_cluster_if_kind_has_not_started():
    script = "\n".join(step.command for step in readme_section("Quick start with kind"))
    assert set(re.findall(r"kubectl (\S+ \S+)", script)) == {"--context kind-dragoman"}


@pytest.mark.parametrize(
    "page", [page for page in [*PAGES[1:], KOPF] if sections_with_kubectl(page)]
)
def test_without_dra_a_tutorial_does_not_reach_the_cluster_of_the_shell(page, short_path):
    with sessions.shell(short_path) as shell:
        shell.run("export KUBECONFIG=production PATH=/missing")
        for step in sessions.steps(ROOT / page):
            if "kubectl" in step.command:
                break
            if "activate" not in step.command:  # the step that readers forget
                shell.run(step.command)
        assert shell.run("echo $KUBECONFIG") == (0, "/dev/null\n")
