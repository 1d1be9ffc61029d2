"""When a driver counts as unable to write the files of claims."""

import errno
import tempfile
from unittest.mock import Mock

from dra_driver.claims.storage_check import StorageCheck


def test_a_lasting_fault_is_reported_twice_an_hour_and_a_single_failure_never(
    tmp_path, monkeypatch
):
    calls = Mock()
    calls.clock.return_value = 0
    folders = [tmp_path / "not-made-yet", tmp_path]
    storage = StorageCheck(
        folders,
        limit_to_devices_in_use=calls.limit_to_devices_in_use,
        report=calls.report,
        clock=calls.clock,
    )

    def check(*, full):
        with monkeypatch.context() as patch:
            if full:
                error = OSError(errno.ENOSPC, "No space left on device")
                patch.setattr(tempfile, "TemporaryFile", Mock(side_effect=error))
            storage.check()

    for full in (False, True, False, True):
        check(full=full)
        assert storage.error == ""
    for seconds in range(0, 3600, 60):
        calls.clock.return_value = seconds
        check(full=True)
    assert storage.error.endswith(": No space left on device")
    assert [call.args[0] for call in calls.report.call_args_list] == ["StorageFailed"] * 2
    check(full=False)
    assert storage.error == ""
    assert [call.args for call in calls.limit_to_devices_in_use.call_args_list] == [
        (True,),
        (False,),
    ]
    assert not list(tmp_path.iterdir())
