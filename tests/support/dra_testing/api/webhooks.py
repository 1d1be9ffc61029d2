"""An admission webhook on loopback, for real control planes."""

import base64
import contextlib
import json
import ssl
import threading

from dra_testing.api.http_stub import JsonHandler, serve
from testcluster.pki import Authority
from testcluster.polling import wait_for

_PATH = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations"


@contextlib.contextmanager
def on_evictions(harness, review, **fields):
    """``review`` gets a request for the harness's namespace, and returns the response's fields."""
    is_called = threading.Event()

    class Handler(JsonHandler):
        def do_POST(self):  # noqa: N802 - http.server's name
            asked = json.loads(self.read_body())
            request = asked.pop("request")
            is_called.set()
            response = {"allowed": True} if request["name"] == "none" else review(request)
            with contextlib.suppress(OSError):  # the API server has given up
                self.answer(200, asked | {"response": {"uid": request["uid"], **response}})

    authority = Authority(harness.folder / "webhook-pki")
    authority.create()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*authority.issue("webhook", user="webhook", addresses=["127.0.0.1"]))
    with serve(Handler, context) as server:
        rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"]}
        webhook = {
            "name": "guard.example.com",
            "admissionReviewVersions": ["v1"],
            "sideEffects": "NoneOnDryRun",
            "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": harness.name}},
            "rules": [rule | {"resources": ["pods/eviction"]}],
            "clientConfig": {
                "url": f"{server.url}/",
                "caBundle": base64.b64encode(authority.certificate.read_bytes()).decode(),
            },
        }
        body = {"metadata": {"name": harness.name}, "webhooks": [webhook | fields]}
        harness.cluster.api("POST", _PATH, body)
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "none"}}
        path = f"/api/v1/namespaces/{harness.name}/pods/none/eviction"

        def is_in_force():
            harness.cluster.client.call("POST", path, eviction)
            return is_called.is_set()

        try:
            wait_for("the API server calls the webhook", is_in_force)
            yield
        finally:
            harness.cluster.api("DELETE", f"{_PATH}/{harness.name}")
