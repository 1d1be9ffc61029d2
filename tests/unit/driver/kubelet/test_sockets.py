"""Folders, locks and stale files of the sockets, without a running driver."""

import contextlib
import errno
import shutil
import socket
import stat

import pytest

from dra_core.errors import StorageError
from dra_core.names import InvalidName
from dra_driver.kubelet import sockets

DRIVER = "gpu.example.com"


@pytest.fixture
def own(short_path):
    found = sockets.paths(short_path / "plugins" / DRIVER, short_path / "registry", DRIVER, "own")
    sockets.make_directories(found)
    return found


def other_pod(own, driver=DRIVER):
    uid = "0b1d5f0a-8f2f-4c39-9d0c-7a1e5c2b9f01"
    return sockets.paths(own.service.parent, own.registration.parent, driver, uid)


def leave_socket(path):
    with contextlib.closing(socket.socket(socket.AF_UNIX)) as dead:
        dead.bind(str(path))


def test_the_folders_are_made_empty_and_closed_to_others(own):
    sockets.make_directories(own)
    for folder in (own.service.parent, own.registration.parent):
        assert stat.S_IMODE(folder.stat().st_mode) & 0o027 == 0
        assert not list(folder.iterdir())


def test_a_folder_that_cannot_be_used_is_named_with_a_fix(own, monkeypatch):
    shutil.rmtree(own.service.parent)
    with pytest.raises(StorageError, match="start the kubelet"):
        sockets.check_directory(own.service.parent)
    own.service.parent.touch()
    with pytest.raises(StorageError, match="choose another folder"):
        sockets.make_directories(own)
    monkeypatch.setattr(sockets, "make_directory", lambda _: None)  # as if it were read-only
    with pytest.raises(StorageError, match=f"in folder {own.service.parent}: Not a directory"):
        sockets.make_directories(own)


@pytest.mark.parametrize("which", ["service", "registration"])
def test_a_socket_path_has_at_most_107_bytes(which, short_path):
    def path(length):
        long = short_path / ("x" * (length - len(str(short_path)) - 1))
        folders = (long, short_path) if which == "service" else (short_path, long)
        return getattr(sockets.paths(*folders, DRIVER, "0123456789" * 3), which)

    lengths = [len(str(path(length))) for length in range(55, 75)]
    assert max(lengths) == 107
    with pytest.raises(InvalidName, match=f"{which} socket"):
        path(105)


def test_a_lock_excludes_its_own_name_and_shows_to_others(own):
    lock, other = sockets.SocketLock(own), other_pod(own)
    shutil.rmtree(own.lock.parent)
    assert not sockets.others_run(other)
    lock.acquire()
    assert (sockets.others_run(own), sockets.others_run(other)) == (False, True)
    with pytest.raises(sockets.SocketInUse):
        sockets.SocketLock(own).acquire()
    lock.release()
    assert not sockets.others_run(other)


def test_only_a_socket_that_nobody_serves_is_removed(own):
    assert sockets.remove_stale(own.service) is False
    leave_socket(own.service)
    assert sockets.remove_stale(own.service) is True
    assert not own.service.exists()
    with contextlib.closing(socket.socket(socket.AF_UNIX)) as live:
        live.bind(str(own.service))
        live.listen()
        with pytest.raises(sockets.SocketInUse):
            sockets.remove_stale(own.service)


def test_what_other_pods_of_the_driver_have_left_is_removed(own):
    crashed, foreign = other_pod(own), other_pod(own, driver="nic.example.com")
    kept = [own.service, own.registration, foreign.registration]
    for path in (*kept, crashed.service, crashed.registration):
        leave_socket(path)
    crashed.lock.touch()

    removed = sockets.remove_stale_of_others(own, DRIVER)

    assert sorted(removed) == sorted([crashed.service, crashed.registration])
    assert {*own.service.parent.iterdir(), *own.registration.parent.iterdir()} == set(kept)


def test_a_denied_folder_names_the_selinux_type(tmp_path, monkeypatch):
    def deny(*_):
        raise OSError(errno.EACCES, "Permission denied")

    monkeypatch.setattr("pathlib.Path.touch", deny)
    with pytest.raises(StorageError, match=r"run as root.*SELinux.*spc_t"):
        sockets.check_directory(tmp_path)
