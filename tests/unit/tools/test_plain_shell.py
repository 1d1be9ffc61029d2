"""The tests get the same settings in every shell, and downloads keep their proxy."""

import os
import subprocess
import sys

import pytest

import plain_shell

PROXY = "http://127.0.0.1:1"
SETTINGS = {
    "COLUMNS": "60",
    "DRA_DRIVER_NODE_NAME": "node-1",
    "FORCE_COLOR": "1",
    "KUBECONFIG": "/production",
    "KUBERNETES_SERVICE_HOST": "127.0.0.1",
    "LC_ALL": "C",
    "NO_COLOR": "1",
    "PYTHONWARNINGS": "error",
    "TERM": "dumb",
    "TZ": "Asia/Kolkata",
}


def run(*command, umask=0o022, **variables):
    environment = {"PATH": os.environ["PATH"], **variables}
    isolated = [sys.executable, plain_shell.__file__, *command]
    return subprocess.check_output(isolated, env=environment, umask=umask, text=True)


def test_the_settings_of_the_shell_do_not_reach_the_tests():
    show = ("sh", "-c", "umask; env | sort")
    assert run(*show, umask=0o077, **SETTINGS) == run(*show)


def test_pytest_is_isolated_without_make_too():
    assert os.environ["KUBECONFIG"] == os.devnull


@pytest.mark.parametrize(
    ("excluded", "proxied"),
    [
        ({}, ["pypi.example", "mirror.example"]),
        ({"NO_PROXY": "mirror.example"}, ["pypi.example"]),
        ({"no_proxy": "*"}, []),
    ],
)
def test_only_downloads_use_the_proxy(excluded, proxied):
    script = """
from urllib.request import getproxies, proxy_bypass
hosts = "127.0.0.1:80", "localhost", "[::1]:80", "pypi.example", "mirror.example"
print(getproxies()["https"], *(host for host in hosts if not proxy_bypass(host)))
"""
    printed = run(sys.executable, "-c", script, https_proxy=PROXY, **excluded)
    assert printed.split() == [PROXY, *proxied]
