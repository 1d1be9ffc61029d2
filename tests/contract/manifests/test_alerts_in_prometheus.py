"""A real Prometheus scrapes a driver and two operators, and evaluates the shipped rules."""

import contextlib
import json
import math
import os
import re
from pathlib import Path

import pytest

from dra_core.control.maintenance import KIND
from dra_sandbox.sandbox import Sandbox
from dra_testing.api import http_stub
from dra_testing.api.fault_proxy import FaultProxy
from dra_testing.objects import builders
from dra_testing.operator.operator_process import pod_spec
from dra_testing.programs import command_line, prometheus
from dra_testing.sample_drivers import library_driver
from dra_testing.sample_drivers.library_driver import DRIVER
from testcluster.polling import slowdown, wait_for

# A test waits for three alerts in turn, and on a busy machine each wait stretches to 200 seconds.
pytestmark = [pytest.mark.slow, pytest.mark.timeout(1800)]

NODE = "node-1"
HANDLERS = """
import kopf

@kopf.on.startup()
def configure(settings, **_):
    settings.networking.error_backoffs = [0.1]

@kopf.index("configmaps")
def teams(namespace, name, **_):
    return {namespace: name}
"""


def shortened_rules(seconds):
    """Every alert waits for ``seconds``. Ranges of minutes stay shorter than the waits."""
    rules = prometheus.shipped_rules()
    for rule in rules["groups"][0]["rules"]:
        rule["expr"] = re.sub(r"\[\d+m\]", f"[{seconds // 3}s]", rule["expr"])
        rule["expr"] = rule["expr"].replace(">= 900", f">= {seconds}")
        if "for" in rule:
            rule["for"] = f"{seconds}s"
        else:
            rule["expr"] = rule["expr"].replace("> 600", f"> {seconds}")
    return rules


class NodeMetrics(http_stub.QuietHandler):
    """Stands in for kube-state-metrics."""

    def do_GET(self):  # noqa: N802 - http.server's name
        self.send_metrics(f'kube_node_info{{node="{NODE}"}} 1\n')


class Site:
    def __init__(self, stack, folder):
        self.folder = folder
        self.wait_seconds = round(20 * slowdown())
        self.addresses = {
            pod: stack.enter_context(prometheus.reserved_address())
            for pod in ("driver", "operator-a", "operator-b")
        }
        self.sandbox = stack.enter_context(Sandbox.start(f"alerts-{os.getpid()}", nodes=[NODE]))
        self.proxy = FaultProxy(self.sandbox.kubeconfig, folder)
        stack.callback(self.proxy.close)
        self.start_driver()
        self.sandbox.apply(builders.device_class("cards", DRIVER))
        (folder / "handlers.py").write_text(HANDLERS)
        self.operators = {}
        for name in ("operator-a", "operator-b"):
            self._start_operator(name)
            stack.callback(self._stop_operator, name)
        server = stack.enter_context(http_stub.serve(NodeMetrics))
        self.addresses["kube-state-metrics"] = f"127.0.0.1:{server.server_port}"
        rules = shortened_rules(self.wait_seconds)
        self.prometheus = stack.enter_context(prometheus.running(folder, rules, self.addresses))

    def start_driver(self, *more_flags):
        flags = [f"--http-address={self.addresses['driver']}"]
        flags += ["--health-interval=1", "--rescan-interval=1", *more_flags]
        script = Path(library_driver.__file__)
        environment = {"STATE": str(self.folder)}
        self.sandbox.run_driver(NODE, script, arguments=flags, environment=environment)

    def _start_operator(self, name):
        self.operators[name] = self.sandbox.run(
            name,
            "dra_operator",
            f"--kubeconfig={self.proxy.kubeconfig}",
            f"--handlers={self.folder}/handlers.py",
            f"--http-address={self.addresses[name]}",
            f"--identity={name}",
            "--lease-namespace=default",
            "--mode=evict",
            "--allocation-metrics",
        )
        self.wait(f"{name} is synced", lambda: "caches synced" in self.sandbox.log(name))

    def _stop_operator(self, name):
        self.operators[name].terminate()
        self.operators[name].wait(120)

    def restart_leader(self):
        name = self.sandbox.get("Lease", "dragoman-operator")["spec"]["holderIdentity"]
        self._stop_operator(name)
        self._start_operator(name)

    def create_pod(self, name, device_class="cards", config=()):
        metadata = {"name": name, "labels": {"app": name}}
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": pod_spec(name)}
        claim = builders.claim(name, builders.request("r", device_class))
        claim["spec"]["devices"]["config"] = list(config)
        self.sandbox.apply(claim, pod)

    def run_pod(self, name):
        """Returns the name of its device."""
        self.create_pod(name)
        return self.sandbox.container(name).env["CARD"]

    def maintain(self, name, device, **spec):
        spec["devices"] = [{"driver": DRIVER, "pool": NODE, "device": device}]
        self.sandbox.apply({**KIND, "metadata": {"name": name}, "spec": spec})

    def wait(self, what, condition):
        return wait_for(what, condition, 60 + 3 * self.wait_seconds, interval=0.5)

    def wait_query(self, expression):
        def has_data():
            return any(map(math.isfinite, self.prometheus.query(expression)))

        self.wait(expression, has_data)

    def wait_firing(self, name, **labels):
        wanted = {"alertname": name, "severity": "warning", **labels}

        def find():
            firing = [alert for alert in self.prometheus.alerts() if alert["state"] == "firing"]
            return [alert for alert in firing if alert["labels"] == wanted]

        (alert,) = self.wait(f"{wanted} fires", find)
        for value in labels.values():
            assert value in alert["annotations"]["summary"]
        assert "error expanding" not in alert["annotations"]["description"]

    def alert_names(self):
        return {alert["labels"]["alertname"] for alert in self.prometheus.alerts()}

    def dra(self, *arguments):
        return command_line.dra(*arguments, "--kubeconfig", self.sandbox.kubeconfig)

    def doctor(self):
        return self.dra("doctor", "--min-age=0s").out

    def driver_log(self):
        return self.sandbox.log(f"library_driver-driver-{NODE}")

    def is_running(self, name):
        pod = self.sandbox.get("Pod", name)
        return pod["status"]["phase"] == "Running" and "deletionTimestamp" not in pod["metadata"]

    def wait_quiet(self):
        self.wait_query("absent(ALERTS) and sum(min_over_time(up[3s])) == 4")


def test_alerts_fire_for_their_causes_only_and_all_panels_have_data(tmp_path):
    with contextlib.ExitStack() as stack:
        site = Site(stack, tmp_path)
        check_healthy_run(site)
        check_failures(site)
        check_dashboard(site)
        check_waiting_pods(site)
    assert "Evaluating rule failed" not in (tmp_path / "prometheus.log").read_text()


def check_healthy_run(site):
    site.wait_quiet()
    site.maintain("cordon", site.run_pod("stays"), evict=False)
    site.maintain("cordon-of-nothing", "absent", evict=False)
    site.sandbox.restart_driver(NODE)
    site.restart_leader()
    site.maintain("finished", site.run_pod("leaves"))
    for phase in ("Cordoned", "Pending", "Done"):
        site.wait_query(f'dra_operator_maintenances{{phase="{phase}"}} == 1')
    site.wait_quiet()
    assert not site.prometheus.query('count_over_time(ALERTS{alertstate="firing"}[1h])')
    site.sandbox.delete("DeviceMaintenance", "finished")


def check_failures(site):
    guarded = site.run_pod("guarded")
    terminating = site.run_pod("terminating")
    budget = {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "b"}}
    budget["spec"] = {"minAvailable": 1, "selector": {"matchLabels": {"app": "guarded"}}}
    site.sandbox.apply(budget)
    site.maintain("blocked", guarded)
    faults = ("hang-health", "invalid", "fail-prepare", "fail-unprepare")
    for fault in faults:
        (site.folder / fault).touch()
    site.create_pod("starting")
    site.maintain("unfinished", terminating)
    site.proxy.add(lambda call: call.path.endswith("/configmaps"), status=403)
    site.restart_leader()

    where = {"driver": DRIVER, "node": NODE}
    site.wait_firing("DeviceDriverCallHung", method="health", **where)
    site.wait_firing("DeviceClaimsFailing", operation="prepare", **where)
    site.wait_firing("DeviceClaimsFailing", operation="unprepare", **where)
    site.wait_firing("DevicesRejected", **where)
    site.wait_firing("DeviceDrainStuck", maintenance="blocked")
    site.wait_firing("DeviceDrainStuck", maintenance="unfinished")
    site.wait_firing("DeviceHandlersCannotWatch", resource="configmaps")
    site.wait_query('count(dra_operator_drain_unfinished{maintenance="blocked"}) == 2')
    site.wait_query('dra_driver_claim_repeated_failures_total{operation="prepare"} > 0')

    for fault in faults:
        (site.folder / fault).unlink()
    site.sandbox.delete("DeviceMaintenance", "blocked")
    site.proxy.clear()
    site.wait_quiet()


def check_dashboard(site):
    device = {"name": "far", "bindingConditions": ["Ready"], "bindingFailureConditions": ["Failed"]}
    published = builders.resource_slice(
        NODE, device, driver="fabric.example.com", name="fabric", pool="fabric"
    )
    site.sandbox.apply(published)
    site.sandbox.apply(builders.device_class("fabric", "fabric.example.com"))
    for name in ("first", "second"):  # one waits for the condition, and one for a device
        site.create_pod(name, "fabric")
    site.wait_query('dra_operator_claims_awaiting_binding{driver="fabric.example.com"} == 1')
    waiting = builders.pod("without-claim", pod_spec("refused"))
    site.sandbox.apply(waiting)
    for panel in json.loads((prometheus.MONITORING / "dashboard.json").read_text())["panels"]:
        for target in panel["targets"]:
            query = target["expr"].replace("$driver", ".*")
            site.wait_query(query.replace("$__range:5m", "5m:1s"))
    site.sandbox.delete("Pod", "without-claim")


def check_waiting_pods(site):
    """Continues with the two pods of :func:`check_dashboard`."""
    site.wait_firing("DevicesNotAttached", driver="fabric.example.com")
    site.wait_firing("DeviceClaimsPending", **{"namespace": "default", "class": "fabric"})
    assert "nobody has set the condition Ready" in site.doctor()
    for name in ("second", "first"):
        site.sandbox.delete("Pod", name)
    site.wait_quiet()


def test_alerts_name_a_node_that_loses_devices_while_no_pod_waits(tmp_path):
    where = {"driver": DRIVER, "node": NODE}
    with contextlib.ExitStack() as stack:
        site = Site(stack, tmp_path)
        used = site.run_pod("gpu")
        (tmp_path / "network").touch()
        interface = site.run_pod("nic")
        site.wait_query('dra_driver_devices{state="present"} == 4')
        for card in (interface, used):
            (tmp_path / f"lost-{card}").touch()
        site.wait_firing("DevicesVanishedInUse", **where)
        assert site.prometheus.query('dra_driver_devices{state="vanished"}') == [1]
        assert site.alert_names() == {"DevicesVanishedInUse"}
        assert f"{used} of claim default/gpu [tainted-in-use]" in site.doctor()

        site.sandbox.delete("Pod", "gpu")
        site.wait_firing("DevicesLost", **where)
        assert site.alert_names() == {"DevicesLost"}
        (tmp_path / f"lost-{used}").unlink()
        site.wait_quiet()

        site.sandbox.stop_driver(NODE, kill=True)
        site.wait_firing("DevicesLost", **where)
        site.sandbox.restart_driver(NODE)
        site.wait_quiet()


def test_alerts_name_a_node_whose_driver_runs_but_offers_nothing(tmp_path, short_path):
    def wait_lost(query):
        site.wait_query(query)
        site.wait_firing("DevicesLost", driver=DRIVER, node=NODE)
        assert site.prometheus.query(query)

    def restart(*flags):
        site.sandbox.stop_driver(NODE)
        site.start_driver(*flags)

    withdrawn = 'dra_driver_devices{state="withdrawn"} == 4'
    with contextlib.ExitStack() as stack:
        site = Site(stack, tmp_path)
        site.wait_query('dra_driver_devices{state="present"} == 4')
        cdi_folder = site.sandbox.node(NODE).cdi
        cdi_folder.rmdir()
        cdi_folder.touch()  # as on a full disk, no file can be written there
        wait_lost(withdrawn)
        cdi_folder.unlink()
        site.wait_quiet()

        restart(f"--kubelet-root={short_path}", "--registration-timeout=1")
        wait_lost(withdrawn)
        restart()
        site.wait_quiet()

        for number in range(4):
            (tmp_path / f"lost-card-{number}").touch()
        restart()
        wait_lost("sum(dra_driver_devices) == 0")


def test_invalid_parameters_alert_only_if_they_are_in_a_device_class(tmp_path):
    config = [{"opaque": {"driver": DRIVER, "parameters": {"sped": 2}}}]
    with contextlib.ExitStack() as stack:
        site = Site(stack, tmp_path)
        site.create_pod("typo", config=config)
        attempts = "dra_driver_claim_operation_seconds_count"
        site.wait_query(f'{attempts}{{result="invalid_parameters"}} > 2')
        assert not site.prometheus.query(f'{attempts}{{result="failed"}} > 0')
        assert not site.prometheus.query("dra_driver_claim_repeated_failures_total > 0")

        broken_class = builders.device_class("broken", DRIVER)
        broken_class["spec"]["config"] = config
        site.sandbox.apply(broken_class)
        site.create_pod("victim", "broken")
        site.wait_firing("DeviceClaimsFailing", operation="prepare", driver=DRIVER, node=NODE)


def test_an_idle_unhealthy_card_alerts_until_it_is_repaired(tmp_path):
    with contextlib.ExitStack() as stack:
        site = Site(stack, tmp_path)
        idle = min({"card-0", "card-1"} - {site.run_pod("bystander")})
        (tmp_path / f"unhealthy-{idle}").touch()
        site.wait_firing("DevicesFaulty", driver=DRIVER, node=NODE)
        assert site.prometheus.query("dra_driver_device_faults_total") == [1]
        assert f"{idle} (heat) [devices-faulty]" in site.doctor()
        assert "device unhealthy" in site.driver_log()

        assert site.dra("drain", f"{NODE}/{idle}").status == 0
        assert "devices-faulty" not in site.doctor()
        (tmp_path / f"unhealthy-{idle}").unlink()
        assert site.dra("undrain", f"{NODE}/{idle}").status == 0
        site.wait_quiet()
        assert site.is_running("bystander")


def test_a_driver_that_cannot_check_or_publish_alerts_until_the_cause_is_gone(tmp_path):
    def writes_slice(call):
        return "/resourceslices" in call.path and call.method != "GET"

    where = {"driver": DRIVER, "node": NODE}
    selection = ("--node", NODE, "--driver", DRIVER)
    with contextlib.ExitStack() as stack:
        site = Site(stack, tmp_path)
        site.sandbox.stop_driver(NODE)
        site.start_driver(f"--kubeconfig={site.proxy.kubeconfig}", "--health-recovery=1")
        idle = min({"card-0", "card-1"} - {site.run_pod("bystander")})
        for method, message in (("health", "health check failed"), ("pools", "discovery failed")):
            (tmp_path / f"fail-{method}").touch()
            site.wait_firing("DeviceDriverFailing", operation=method, **where)
            assert site.alert_names() == {"DeviceDriverFailing"}
            assert message in site.driver_log()
        assert site.dra("cordon", *selection).status == 0
        for method in ("health", "pools"):
            (tmp_path / f"fail-{method}").unlink()
        assert site.dra("uncordon", *selection).status == 0
        site.wait_quiet()

        site.proxy.add(writes_slice, status=500)  # as for a webhook that is down
        (tmp_path / f"unhealthy-{idle}").touch()
        site.wait_firing("DeviceDriverFailing", operation="publish", **where)
        site.wait_firing("DevicesFaulty", **where)  # although no taint could be written
        assert "failed to publish" in site.driver_log()
        site.proxy.clear()
        site.wait("the alert clears", lambda: "DeviceDriverFailing" not in site.alert_names())
        assert "devices-faulty" in site.doctor()
        assert site.is_running("bystander")
