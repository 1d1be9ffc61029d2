"""Each example on a sandbox: its containers get what its README shows."""

import functools
import re
import sys

import pytest

from dra_sandbox import pytest_plugin
from dra_testing.e2e import examples
from dra_testing.programs.program import Program

pytestmark = pytest.mark.dra_sandbox(evict=True, feature_gates=dict.fromkeys(examples.GATES, True))


@pytest.fixture(scope="module")
def sandbox(request):
    with pytest_plugin.running(request) as sandbox:
        sandbox.apply(examples.FOLDER / "deviceclasses.yaml")
        yield sandbox


@pytest.fixture(scope="module")
def drivers(sandbox):
    node = sandbox.node("node-1")
    flags = [f"--kubelet-root={node.kubelet_root}", f"--cdi-dir={node.cdi}"]
    made = examples.Drivers(
        sandbox, "node-1", sandbox.folder, [f"--kubeconfig={sandbox.kubeconfig}", *flags]
    )
    yield made
    made.stop()


def printed(sandbox, words):
    """What ``kubectl WORDS`` would print if containers ran."""
    flags = dict(zip(words[-2:-1], words[-1:], strict=True))
    if words[0] == "get":
        path = [int(p) if p.isdigit() else p for p in re.findall(r"\w+", flags["-o"])[1:]]

        def field():
            try:
                return functools.reduce(lambda item, key: item[key], path, sandbox.get(*words[1:3]))
            except KeyError:
                return None

        return [sandbox.wait(f"{words[2]} has {path}", field)]
    namespace = flags.get("-n", "default")
    got = sandbox.container(words[1], flags.get("-c", ""), namespace)
    listed = sandbox.get("pod", words[1], namespace)["spec"]["containers"]
    command = next(c for c in listed if c["name"] == flags.get("-c", c["name"]))["command"][-1]
    if found := re.match(r"grep -m1 -o (\S+) (\S+);", command):
        return re.findall(found[1], got.read_text(found[2]))[:1]
    pattern = re.search(r"env \| grep (?:-E )?'?([^ ';]+)", command)[1]
    lines = sorted(line for item in got.env.items() if re.search(pattern, line := "=".join(item)))
    lines += list(got.devices) if "/dev/sim-gpu" in command else []
    return lines or re.findall(r"echo '?([\w ]+)", command)


@pytest.mark.parametrize("name", examples.NAMES)
def test_an_example_shows_what_its_readme_says(name, sandbox, drivers, request):
    example = examples.Example(name)
    if example.operator:
        arguments = [*example.operator, f"--kubeconfig={sandbox.kubeconfig}"]
        program = sys.executable, "-m", "dra_operator"
        operator = Program(arguments, sandbox.folder / "operator.log", program=program)
        request.addfinalizer(operator.kill)
    drivers.set_up(example.drivers)
    with example.applied(sandbox):
        lines = [line for words in example.commands for line in printed(sandbox, words)]
        assert example.comparable(lines) == example.output
        if name == "tolerations":
            examples.check_tolerations(sandbox)
            assert "DeviceTaintManagerEviction: Marking for deletion" in sandbox.events("strict")


@pytest.mark.slow
def test_the_ports_of_the_example_are_allocated(sandbox):
    sandbox.run("publisher", "dra_driver", "--profile=ports", "--no-node", "--no-leader-election")
    sandbox.apply(examples.FOLDER / "ports")
    claims = [{"name": "ports", "resourceClaimName": "two-ports"}]
    spec = {"resourceClaims": claims, "containers": [{"name": "main"}]}
    sandbox.apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "ports"}, "spec": spec})
    found = sandbox.wait("allocated", lambda: sandbox.claim_of("ports")["status"].get("allocation"))
    assert [result["pool"] for result in found["devices"]["results"]] == ["network"] * 2


def test_each_readme_waits_for_the_pods_whose_logs_it_reads():
    for example in map(examples.Example, examples.NAMES):
        pods = {words[1] for words in example.commands if words[0] == "logs"}
        assert pods <= set(example.wait), example.name
