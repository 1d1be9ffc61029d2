"""The labels of what pods mount. A dictionary stands in for the labels of a kernel."""

import errno
import os
import sys
from types import SimpleNamespace

import pytest
from structlog.testing import capture_logs

from dra_driver import api
from dra_driver.claims.metadata_directory import MetadataDirectory
from dra_driver.profiles.gpu.containers import write_description

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs extended attributes")

READ_ONLY = b"system_u:object_r:container_ro_file_t:s0"
WRITABLE = b"system_u:object_r:container_file_t:s0"


class Kernel:
    def __init__(self):
        self.inherited = b"system_u:object_r:container_var_lib_t:s0"
        self.changed = {}
        self.error = 0

    def getxattr(self, path, name, *, follow_symlinks=True):
        assert (name, follow_symlinks) == ("security.selinux", False)
        if self.inherited is None:
            raise OSError(errno.ENODATA, "No data available")
        return self.changed.get(str(path), self.inherited) + b"\0"

    def setxattr(self, path, name, label, *, follow_symlinks=True):
        assert (name, follow_symlinks) == ("security.selinux", False)
        if self.error:
            raise OSError(self.error, os.strerror(self.error))
        self.changed[str(path)] = label


@pytest.fixture
def kernel(monkeypatch):
    made = Kernel()
    monkeypatch.setattr(os, "getxattr", made.getxattr)
    monkeypatch.setattr(os, "setxattr", made.setxattr)
    return made


def write_files(plugin_dir):
    metadata = MetadataDirectory(plugin_dir / "metadata")
    metadata.write("uid", {"a": b"{}", "b": b"{}"})
    description = write_description(plugin_dir, SimpleNamespace(index=0, uuid="GPU-0"))
    return [metadata.path("uid", "a"), metadata.path("uid", "b"), str(description)]


@pytest.mark.parametrize(
    "inherited", [b"container_var_lib_t:s0", b"var_lib_t:s0", b"container_file_t:s0:c1,c2"]
)
def test_only_the_mounted_files_are_labelled(kernel, tmp_path, inherited):
    kernel.inherited = b"system_u:object_r:" + inherited
    mounted = write_files(tmp_path)
    assert kernel.changed == dict.fromkeys(mounted, READ_ONLY)


def test_files_that_exist_are_labelled_again(kernel, tmp_path):
    mounted = write_files(tmp_path)
    kernel.changed.clear()
    write_files(tmp_path)
    assert kernel.changed == dict.fromkeys(mounted, READ_ONLY)


@pytest.mark.parametrize("inherited", [None, b"unlabeled", READ_ONLY, WRITABLE])
def test_nothing_changes_without_selinux_or_if_pods_have_access(kernel, tmp_path, inherited):
    kernel.inherited = inherited
    write_files(tmp_path)
    assert not kernel.changed


@pytest.mark.parametrize("error", [errno.EACCES, errno.EINVAL, errno.ENOTSUP])
def test_a_failure_is_only_logged(kernel, tmp_path, error):
    kernel.error = error
    with capture_logs() as logs:
        mounted = write_files(tmp_path)
    assert [line["path"] for line in logs] == mounted


def test_a_read_only_directory_can_become_writable(kernel, tmp_path):
    kernel.inherited = READ_ONLY
    api.label_for_pods(tmp_path, writable=True)
    assert kernel.changed == {str(tmp_path): WRITABLE}
