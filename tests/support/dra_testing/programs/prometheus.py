"""Runs a real Prometheus on loopback."""

import contextlib
import json
import subprocess
import urllib.request
from urllib.parse import urlencode

import yaml

from dra_testing.programs.program import reserved_socket
from dra_testing.programs.promtool import find_program
from testcluster.polling import wait_for
from testcluster.repository import MANIFESTS

MONITORING = MANIFESTS / "components/monitoring"


def shipped_rules():
    return yaml.safe_load((MONITORING / "alerts.yaml").read_text())["spec"]


@contextlib.contextmanager
def reserved_address():
    """No other test gets this address, but a server with SO_REUSEADDR can listen on it."""
    with reserved_socket() as reserved:
        yield f"127.0.0.1:{reserved.getsockname()[1]}"


class Prometheus:
    def __init__(self, address):
        self._address = address

    def get(self, path, **parameters):
        url = f"http://{self._address}/api/v1/{path}?{urlencode(parameters)}"
        with urllib.request.urlopen(url, timeout=60) as answer:
            return json.load(answer)["data"]

    def query(self, expression):
        """Returns the value of each series."""
        return [float(item["value"][1]) for item in self.get("query", query=expression)["result"]]

    def alerts(self):
        """Returns the pending and the firing ones."""
        return self.get("alerts")["alerts"]


@contextlib.contextmanager
def running(folder, rules, pods, jobs=()):
    """``pods`` has the address of each pod to scrape. Targets get labels as from a PodMonitor.

    ``jobs`` are further items of ``scrape_configs``.
    """
    program = find_program("prometheus", folder / "package")
    targets = [
        {"targets": [address], "labels": {"namespace": "dragoman-system", "pod": pod}}
        for pod, address in pods.items()
    ]
    config = {
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": ["rules.yaml"],
        "scrape_configs": [{"job_name": "pods", "honor_labels": True, "static_configs": targets}],
    }
    config["scrape_configs"] += jobs
    (folder / "rules.yaml").write_text(json.dumps(rules))
    (folder / "prometheus.yaml").write_text(json.dumps(config))
    log = folder / "prometheus.log"
    with reserved_address() as address, log.open("w") as output:
        command = [
            program,
            f"--config.file={folder}/prometheus.yaml",
            f"--storage.tsdb.path={folder}/data",
            f"--web.listen-address={address}",
        ]
        with subprocess.Popen(command, stdout=output, stderr=output) as process:
            try:
                wait_for("Prometheus is ready", lambda: "Server is ready" in log.read_text(), 60)
                yield Prometheus(address)
            finally:
                process.kill()
