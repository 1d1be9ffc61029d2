"""The commands and files of the pages that a reader follows, run on the sandbox."""

import re

import pytest

from dra_docs import ROOT, sessions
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
    "docs/use/lint.md",
    "docs/use/cel.md",
    "docs/reference/cel-rules.md",
    "docs/build/binding.md",
    "docs/build/node-resources.md",
]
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
        if steps_without_kubectl(page)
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


@pytest.mark.parametrize(
    ("section", "missing", "called"),
    [
        ("Write a driver", "dra", ""),
        ("Write a driver", None, "dra sandbox up\n"),
        ("Add a kopf handler", "dra", ""),
        ("Add a kopf handler", "kubectl", ""),
        ("Add a kopf handler", "kopf", ""),
        ("Add a kopf handler", None, "dra sandbox up\n"),
    ],
)
def test_the_readme_stops_if_a_program_is_missing_or_fails(section, missing, called, short_path):
    with sessions.shell(short_path) as shell:
        (short_path / "calls").touch()
        for name in {"dra", "kopf", "kubectl", "python"} - {missing}:
            program = short_path / "bin" / name
            program.write_text(f'#!/bin/sh\necho {name} "$@" >>calls\nexit 1\n')
            program.chmod(0o755)
        shell.run(f"PATH={short_path}/bin")
        for step in readme_section(section):
            shell.run(step.command)
        assert shell.run("wait; echo open") == (0, "open\n")
        assert (short_path / "calls").read_text() == called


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
