"""``dra explain`` reads a deadline's Event and its maintenance, from a server or a snapshot."""

from dra_core import times
from dra_core.control import drain_deadlines
from dra_core.control.maintenance import TAINT_KEY
from dra_testing.objects import builders
from dra_testing.operator.drain_commands import RESOURCES, item
from dra_testing.programs.command_line import dra

DEADLINE = "2040-01-01T00:00:00Z"


def answers(lab):
    """Returns the answers for the pod and for its Job, from the server and from a snapshot."""
    saved = lab.run("snapshot").out
    found = []
    for subject in ("pod/work", "job/owner"):
        found.append(lab.run(f"explain {subject}").out)
        found.append(dra("explain", subject, "-f", "-", stdin=saved).out)
    return found


def test_a_deadline_is_shown_only_while_the_maintenance_has_it(lab):
    spec = builders.pod_spec(builders.from_claim("work"), restartPolicy="Never")
    job = builders.resource("Job", "owner", {"template": {"spec": spec}}, "batch/v1")
    uid = lab.api.ok("POST", "/apis/batch/v1/namespaces/default/jobs", job)["metadata"]["uid"]
    lab.api.ok("POST", "/api/v1/nodes", builders.node("n1"))
    lab.add_pod("work", "b0", owner=("batch/v1", "Job", uid))
    running = {"status": {"phase": "Running"}}
    lab.api.ok("PATCH", "/api/v1/namespaces/default/pods/work/status", running)
    lab.store("fan", item("b0"), evict=False, deadline=DEADLINE)
    taint = builders.taint(TAINT_KEY, "NoSchedule", value="fan")
    lab.api.ok("POST", f"{RESOURCES}/devicetaintrules", builders.taint_rule("r", item("b0"), taint))
    event = {
        "metadata": {"name": "notice"},
        "involvedObject": {"kind": "Pod", "namespace": "default", "name": "work"},
        "reason": drain_deadlines.EVENT,
        "message": drain_deadlines.notice("fan", times.parse(DEADLINE), ""),
    }
    lab.api.ok("POST", "/api/v1/namespaces/default/events", event)
    assert [DEADLINE in text for text in answers(lab)] == [True] * 4

    lab.edit("fan", deadline=None)

    assert [DEADLINE in text for text in answers(lab)] == [False] * 4
